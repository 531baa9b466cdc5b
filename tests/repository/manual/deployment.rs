//! Servers accept the manual's configuration files without warnings.

use std::path::Path;

use config::{Role, ServerConfig, Settings};

/// Loads a file as a server of this role would, with a temporary secret file.
fn load(role: &str, file: &Path) -> Settings {
    let role = if role == "broker" { Role::Broker } else { Role::Controller };
    let secret = tempfile::NamedTempFile::new().unwrap();
    let overrides = [format!("janus.cluster.secret.file={}", secret.path().display())];
    let server = ServerConfig::load(role, file, &overrides, std::iter::empty());
    let settings = server.unwrap_or_else(|error| panic!("{error}")).settings;
    assert!(settings.warnings().is_empty(), "{:?}", settings.warnings());
    settings
}

/// The blocks of a page that are `server.properties` files.
fn properties_blocks(page: &str) -> Vec<String> {
    let path = Path::new("../docs").join(page);
    let text = std::fs::read_to_string(path).unwrap();
    let blocks = text.split("```properties\n").skip(1);
    blocks.map(|block| block.split("```").next().unwrap().to_owned()).collect()
}

#[test]
fn the_minimal_configuration_is_valid() {
    let files = properties_blocks("operations/server-files.md");
    let folder = tempfile::tempdir().unwrap();
    for (role, text) in ["controller", "broker"].into_iter().zip(&files) {
        let file = folder.path().join(role);
        std::fs::write(&file, text).unwrap();
        load(role, &file);
    }
    assert!(files.len() >= 2, "the page starts with the two files of a single node");
}
