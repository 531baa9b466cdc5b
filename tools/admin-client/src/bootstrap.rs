//! A client's bootstrap servers, with its TLS and SASL settings.

use std::fmt;
use std::ops::Deref;

use crate::Credentials;

/// Bootstrap servers with the credentials for their cluster. It dereferences to `HOST:PORT,...`.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    servers: String,
    pub credentials: Credentials,
}

impl Bootstrap {
    pub fn new(servers: impl Into<String>, credentials: &Credentials) -> Self {
        Self { servers: servers.into(), credentials: credentials.clone() }
    }

    /// Creates bootstrap settings for a cluster without TLS or SASL.
    pub fn plaintext(servers: impl Into<String>) -> Self {
        Self::new(servers, &Credentials::default())
    }

    /// Returns the same credentials with other bootstrap servers of the cluster.
    pub fn with_servers(&self, servers: impl Into<String>) -> Self {
        Self::new(servers, &self.credentials)
    }
}

impl Deref for Bootstrap {
    type Target = str;

    fn deref(&self) -> &str {
        &self.servers
    }
}

impl fmt::Display for Bootstrap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.servers.fmt(f)
    }
}
