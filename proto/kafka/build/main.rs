//! Generates the module `messages` from `schemas/*.schema`.

mod codec;
mod rust;
mod schema;

use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=schemas");
    let text = rust::generate(&schema::read_directory("schemas".as_ref()));
    Ok(std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("messages.rs"), text)?)
}
