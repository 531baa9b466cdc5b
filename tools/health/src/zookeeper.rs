//! Asks a ZooKeeper server for its role in the ensemble.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The request timeout. A paused server never responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The role that a ZooKeeper server reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnsembleRole {
    Leader,
    Follower,
}

/// Returns `None` if the server is not in a quorum or does not respond.
pub async fn ensemble_role(endpoint: &str) -> Option<EnsembleRole> {
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, srvr(endpoint)).await.ok()?;
    parse_role(&response.ok()?)
}

/// Sends the status command `srvr`, and returns the response.
pub(crate) async fn srvr(endpoint: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(endpoint).await?;
    stream.write_all(b"srvr").await?;
    let mut response = String::new();
    stream.take(64 << 10).read_to_string(&mut response).await?;
    Ok(response)
}

pub(crate) fn parse_role(response: &str) -> Option<EnsembleRole> {
    match response.lines().find_map(|line| line.strip_prefix("Mode: "))? {
        "leader" | "standalone" => Some(EnsembleRole::Leader),
        "follower" | "observer" => Some(EnsembleRole::Follower),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_reports_its_role_once_it_has_one() {
        assert_eq!(
            parse_role("Zookeeper version: 3.8\nMode: leader\n"),
            Some(EnsembleRole::Leader)
        );
        assert_eq!(parse_role("Mode: follower\nNode count: 5\n"), Some(EnsembleRole::Follower));
        assert_eq!(parse_role("This ZooKeeper instance is not currently serving requests"), None);
    }
}
