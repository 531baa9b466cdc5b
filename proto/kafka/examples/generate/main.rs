//! Generates `src/messages/*.rs` from `schemas/*.schema`.
//!
//! Run `cargo run -p kafka --example generate` after changing a schema. The output is checked in,
//! so that it is easy to read and adds no build step. A test checks that it is up to date.

mod codec;
mod rust;
mod schema;

fn main() {
    let root = rust::package_directory();
    let files = schema::read_directory(&root.join("schemas"));
    for (name, text) in rust::generate(&files) {
        let path = root.join("src/messages").join(name);
        std::fs::write(&path, text)
            .unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
    }
}
