//! ZooKeeper's status command.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::resolver;

const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// Sends `srvr` to a server's client port, and returns the response.
pub async fn srvr(endpoint: &str) -> io::Result<String> {
    let mut stream = resolver::connect(endpoint).await?;
    stream.write_all(b"srvr").await?;
    let mut response = String::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut response).await?;
    Ok(response)
}
