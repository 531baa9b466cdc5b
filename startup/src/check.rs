//! Checks a configuration file for another machine, as its server will at startup.

use std::path::{Path, PathBuf};

use config::{ConfigErrors, Role, ServerConfig, Settings, setting};

use crate::{ServerCredentials, per_ip_overrides};

/// Where a server's file is installed, with those beside it.
const INSTALL_DIRECTORY: &str = "/etc/janus";

/// Runs the server's checks on `text`, except those that need its machine's files or environment.
/// `file` is the name in errors, and the JAAS file is checked too if its copy lies beside it. Returns
/// `None` if a config provider supplies the listeners.
pub fn check_for_another_machine(
    role: Role,
    text: &str,
    file: &str,
) -> Result<Option<ServerConfig>, ConfigErrors> {
    let Some(server) = ServerConfig::for_another_machine(role, text, file)? else {
        return Ok(None);
    };
    let jaas = copy_of_jaas_file(&server.settings, Path::new(file));
    let loaded = ServerCredentials::load_from(role, &server, jaas.as_deref());
    if let Err(errors) = loaded.and_then(|it| it.check_listeners(role, &server)) {
        server.settings.ignore_errors_of_unresolved_values(errors.errors)?;
    }
    let settings = server.settings.with_dynamic(&Default::default(), &Default::default());
    if let (Role::Broker, Err(errors)) = (role, per_ip_overrides(&settings, drop)) {
        server.settings.ignore_errors_of_unresolved_values(errors.errors)?;
    }
    Ok(Some(server))
}

/// The file that will be installed as `janus.jaas.file`, together with the server's `file`.
fn copy_of_jaas_file(settings: &Settings, file: &Path) -> Option<PathBuf> {
    let installed = Path::new(settings.get(setting!("janus.jaas.file"))?);
    let copy = file.parent()?.join(installed.strip_prefix(INSTALL_DIRECTORY).ok()?);
    copy.is_file().then_some(copy)
}
