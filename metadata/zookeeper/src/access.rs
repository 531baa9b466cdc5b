//! How a server authenticates to ZooKeeper, and the ACLs that it puts on znodes.

use std::time::Duration;
use std::{fmt, io};

use zookeeper_client::{
    Acl, Acls, Client, Connector, CreateMode, CreateOptions, Error, Permission, SaslOptions,
    StateWatcher, TlsCa, TlsCerts, TlsDynamicCerts, TlsIdentity, TlsOptions,
};

const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(5);

/// The subtrees that may contain credentials.
const PRIVATE_PATHS: [&str; 3] = ["/config/users", "/config/brokers", "/delegation_token/tokens"];

static OPEN: [Acl; 1] = [Acl::new_const(Permission::ALL, "world", "anyone")];
static PRIVATE: [Acl; 1] = [Acl::new_const(Permission::ALL, "auth", "")];
static READABLE: [Acl; 2] = [
    Acl::new_const(Permission::ALL, "auth", ""),
    Acl::new_const(Permission::READ, "world", "anyone"),
];

/// The credentials for ZooKeeper. They come from local files, never from the metadata.
#[derive(Clone, Default)]
pub struct Security {
    pub tls: Option<tls::Connector>,
    /// The user name and password for SASL DIGEST-MD5.
    pub login: Option<(String, String)>,
    /// `zookeeper.set.acl`
    pub set_acl: bool,
}

impl Security {
    /// Starts a session. Its reconnections use reloaded certificates.
    pub async fn connect(&self, mut connector: Connector, servers: &str) -> Result<Client, Error> {
        if let Some((user, password)) = self.login.clone() {
            connector = connector.with_sasl(SaslOptions::digest_md5(user, password));
        }
        let Some(tls) = &self.tls else { return connector.connect(servers).await };
        let current = TlsDynamicCerts::new(certificates(tls)?);
        let connector = connector.with_tls(TlsOptions::new().with_certs(current.clone()));
        let client = Box::pin(connector.secure_connect(servers)).await.inspect_err(|_| {
            for server in servers.split(',') {
                tokio::spawn(tokio::time::timeout(
                    DIAGNOSIS_TIMEOUT,
                    diagnose(tls.clone(), server.into()),
                ));
            }
        })?;
        tokio::spawn(follow_reloads(tls.clone(), current, client.state_watcher()));
        Ok(client)
    }

    pub(crate) fn access(&self) -> Access {
        if self.set_acl { Access::Protected } else { Access::Open }
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security").field("set_acl", &self.set_acl).finish_non_exhaustive()
    }
}

/// Logs why a handshake fails. The client library reports a rejected certificate only as a timeout.
async fn diagnose(tls: tls::Connector, server: String) -> io::Result<()> {
    let host = server.rsplit_once(':').map_or("", |(host, _)| host);
    if let Err(error) = tls.connect(host, resolver::connect(&server).await?).await {
        tracing::warn!("ZooKeeper {server}: {error}; check the zookeeper.ssl.* settings");
    }
    Ok(())
}

async fn follow_reloads(tls: tls::Connector, current: TlsDynamicCerts, mut session: StateWatcher) {
    while !session.peek_state().is_terminated() {
        let changed = tls.stores().changed();
        match certificates(&tls) {
            Ok(certificates) => current.update(certificates),
            Err(error) => tracing::warn!("Cannot use the new certificates for ZooKeeper: {error}"),
        }
        tokio::select! {
            () = changed => {}
            _ = session.changed() => {}
        }
    }
}

fn certificates(tls: &tls::Connector) -> Result<TlsCerts, Error> {
    let builder = TlsCerts::builder().with_ca(TlsCa::from_pem(&tls.authorities())?);
    match tls.pem().identity {
        Some((chain, key)) => builder.with_identity(TlsIdentity::from_pem(&chain, &key)?).build(),
        None => builder.build(),
    }
}

/// Which ACLs new znodes get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Open,
    /// As in Kafka: only the creator writes, and anyone reads except where credentials are.
    Protected,
}

impl Access {
    pub(crate) fn persistent(self, path: &str) -> CreateOptions<'static> {
        CreateMode::Persistent.with_acls(Acls::new(self.acls(path)))
    }

    pub(crate) fn ephemeral(self, path: &str) -> CreateOptions<'static> {
        CreateMode::Ephemeral.with_acls(Acls::new(self.acls(path)))
    }

    pub(crate) fn acls(self, path: &str) -> &'static [Acl] {
        match self {
            Self::Open => &OPEN,
            Self::Protected if PRIVATE_PATHS.iter().any(|private| path.starts_with(private)) => {
                &PRIVATE
            }
            Self::Protected => &READABLE,
        }
    }
}
