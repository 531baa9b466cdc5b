//! The secret with which servers authenticate each other, needed when the authorizer is enabled.

use std::path::Path;

use grpc::auth::{Credentials, Role, Secret};

use super::CLUSTER_ID;
use crate::history::History;

const SECRET: &[u8] = b"the secret of a simulated cluster";

/// Writes the servers' shared secret into `folder` if the scenario needs one, and returns the
/// settings that refer to it.
pub(super) fn write_secret_if_needed(history: &History, folder: &Path) -> Vec<String> {
    if !history.settings.iter().any(|it| it.key == "authorizer.class.name") {
        return Vec::new();
    }
    let file = folder.join("cluster-secret");
    std::fs::write(&file, SECRET).expect("a file in memory");
    vec![
        format!("janus.cluster.secret.file={}", file.display()),
        // Disable reloading, which would start a thread outside the simulation.
        "janus.security.reload.interval.ms=0".to_owned(),
    ]
}

/// The credentials of the operator's commands. A cluster without a secret ignores them.
pub fn tool_credentials() -> Credentials {
    Credentials::new(Secret::new(SECRET).as_ref(), CLUSTER_ID, Role::Tool, -1)
}
