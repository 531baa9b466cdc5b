//! The page on configuration in the tree is the one that the table makes.

#[test]
fn the_page_is_up_to_date() {
    let path = "../docs/reference/configuration.md";
    let page = config::documentation();
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let found = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        found == page,
        "docs/reference/configuration.md is stale: UPDATE=1 cargo test -p config"
    );
}
