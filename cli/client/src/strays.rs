//! Strays and halted replicas, which only Janus brokers report.

use anyhow::{Result, bail};
use strays::{Report, StraysRequest};

use crate::Connection;

impl Connection {
    /// Sends a request and turns the broker's rejection into an error.
    pub async fn strays(&mut self, request: &StraysRequest) -> Result<Report> {
        let response = self.call(request).await?;
        match response.error {
            Some(error) => bail!("{}", error.replace(char::is_control, " ")),
            None => Ok(response.report),
        }
    }
}
