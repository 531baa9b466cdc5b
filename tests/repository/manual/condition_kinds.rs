//! Generates the list of conditions from their catalogue.

use conditions::kinds;
use tests::manual::{assert_or_update_generated, table};

/// Each row links to its section of the manual, so `links.rs` checks that page and anchor exist.
#[test]
fn the_conditions_reference_is_current() {
    let rows = kinds::ALL.iter().map(|kind| {
        let page = kind.manual.strip_prefix("docs/").filter(|it| it.contains('#'));
        let page = page.unwrap_or_else(|| panic!("{} names no section of the manual", kind.name));
        [
            format!("`{}`", kind.name),
            kind.severity.as_str().to_owned(),
            format!("[{}](../{page})", kind.title),
            kind.remedy.to_owned(),
        ]
    });
    let page = table("All conditions", ["Name", "Severity", "Meaning", "Remedy"], rows);
    assert_or_update_generated("docs/reference/conditions.md", &page);
}
