//! Checks the server files of one host, each as its server will at startup, and against each other.

use std::path::Path;

use config::{ConfigErrors, Listener, Role, ServerConfig, Settings, parse_host_port, setting};
use startup::ServerCredentials;
use util::UsageError;

/// A server's role, the name of its file in errors, and the file's text.
pub(crate) type ServerFile = (Role, String, String);

/// Loads a server's file and its credentials as the server does. Also returns why other servers may
/// reject its certificates. May block on the network.
pub fn check_on_this_machine(
    role: Role,
    path: &Path,
    environment: Vec<(String, String)>,
) -> Result<(Settings, Vec<String>), ConfigErrors> {
    let server = ServerConfig::load(role, path, &[], environment.into_iter())?;
    let credentials = ServerCredentials::load_with_listeners(role, &server)?;
    Ok((server.settings, credentials.reloader.certificate_problems()))
}

pub(crate) fn check_host_files(files: &[ServerFile]) -> Result<(), UsageError> {
    let invalid = |reason: String| {
        UsageError::new(format!("nothing was written, because a file would be invalid: {reason}"))
    };
    let mut servers = Vec::new();
    for (role, name, text) in files {
        let server = startup::check_for_another_machine(*role, text, name);
        servers.extend(server.map_err(|errors| invalid(errors.to_string()))?);
    }
    let ([(_, broker_file, _), (_, controller_file, _)], [broker, controller]) =
        (files, &servers[..])
    else {
        return Ok(());
    };
    let conflict = find_conflict(broker, controller);
    conflict.map_or(Ok(()), |it| Err(invalid(format!("{broker_file} and {controller_file} {it}"))))
}

fn find_conflict(broker: &ServerConfig, controller: &ServerConfig) -> Option<String> {
    let ports = addresses(controller);
    let is_wildcard = |host: &str| ["", "0.0.0.0", "::"].contains(&host);
    let is_taken = |(host, port): &&(String, u16)| {
        let overlaps = |other: &str| other == host || is_wildcard(other) || is_wildcard(host);
        *port != 0 && ports.iter().any(|it| it.1 == *port && overlaps(&it.0))
    };
    if let Some((_, port)) = addresses(broker).iter().find(is_taken) {
        return Some(format!("both use port {port}; choose another for one of them"));
    }
    let own = controller.settings.storage_dirs();
    let shared = broker.settings.storage_dirs().into_iter().find(|it| own.contains(it));
    if let Some(path) = shared.filter(|it| it.is_absolute()) {
        return Some(format!("both use {}; give each server its own directory", path.display()));
    }
    if broker.settings.node_id() == controller.settings.node_id() {
        return Some("have the same node.id; give each server its own".into());
    }
    None
}

/// The hosts and ports that a server binds.
fn addresses(server: &ServerConfig) -> Vec<(String, u16)> {
    let metrics = server.settings.get(setting!("janus.metrics.listener"));
    let listeners = server.listeners.listeners.iter().map(|it: &Listener| (&*it.host, it.port));
    let all = listeners.chain(metrics.into_iter().filter_map(parse_host_port));
    all.map(|(host, port)| (host.to_owned(), port)).collect()
}
