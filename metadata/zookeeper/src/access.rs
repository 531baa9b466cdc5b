//! How a server authenticates to ZooKeeper, and the ACLs that it puts on znodes.

use std::io;
use std::time::Duration;

use net::resolver;

pub use tls::ZooKeeperSecurity as Security;
use zookeeper_client::{
    Acl, Acls, Client, Connector, CreateMode, CreateOptions, Error, Permission, SaslOptions,
    StateWatcher, TlsCa, TlsCerts, TlsDynamicCerts, TlsIdentity, TlsOptions,
};

const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(5);

static OPEN: [Acl; 1] = [Acl::new_const(Permission::ALL, "world", "anyone")];
pub(crate) static PRIVATE: [Acl; 1] = [Acl::new_const(Permission::ALL, "auth", "")];
pub(crate) static READABLE: [Acl; 2] = [
    Acl::new_const(Permission::ALL, "auth", ""),
    Acl::new_const(Permission::READ, "world", "anyone"),
];

/// Starts a ZooKeeper session. If the TLS certificates are reloaded later, the client uses the new
/// ones when it reconnects.
pub(crate) async fn connect(
    security: &Security,
    mut connector: Connector,
    servers: &str,
) -> Result<Client, Error> {
    if let Some((user, password)) = security.login.clone() {
        connector = connector.with_sasl(SaslOptions::digest_md5(user, password));
    }
    let Some(tls) = &security.tls else { return connector.connect(servers).await };
    let current = TlsDynamicCerts::new(certificates(tls)?);
    let connector = connector.with_tls(TlsOptions::new().with_certs(current.clone()));
    let client = Box::pin(connector.secure_connect(servers)).await.inspect_err(|_| {
        for server in servers.split(',') {
            tokio::spawn(tokio::time::timeout(
                DIAGNOSIS_TIMEOUT,
                log_handshake_failure(tls.clone(), server.into()),
            ));
        }
    })?;
    tokio::spawn(watch_certificate_reloads(tls.clone(), current, client.state_watcher()));
    Ok(client)
}

/// Logs why a handshake fails. The client library reports a rejected certificate only as a timeout.
async fn log_handshake_failure(tls: tls::Connector, server: String) -> io::Result<()> {
    let host = server.rsplit_once(':').map_or("", |(host, _)| host);
    if let Err(error) = tls.connect(host, resolver::connect(&server).await?).await {
        tracing::warn!("ZooKeeper {server}: {error}; check the zookeeper.ssl.* settings");
    }
    Ok(())
}

async fn watch_certificate_reloads(
    tls: tls::Connector,
    current: TlsDynamicCerts,
    mut session: StateWatcher,
) {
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
    let builder = TlsCerts::builder().with_ca(TlsCa::from_pem(&tls.trusted_pem())?);
    match tls.pem().identity {
        Some((chain, key)) => builder.with_identity(TlsIdentity::from_pem(&chain, &key)?).build(),
        None => builder.build(),
    }
}

/// Which ACLs new znodes get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AclPolicy {
    Open,
    /// Only the creator can read or write, because paths and values name topics, users and ACLs.
    Protected,
}

impl AclPolicy {
    pub(crate) fn of(security: &Security) -> Self {
        if security.set_acl { Self::Protected } else { Self::Open }
    }

    pub(crate) fn persistent(self) -> CreateOptions<'static> {
        CreateMode::Persistent.with_acls(self.acls())
    }

    pub(crate) fn ephemeral(self) -> CreateOptions<'static> {
        CreateMode::Ephemeral.with_acls(self.acls())
    }

    fn acls(self) -> Acls<'static> {
        Acls::new(if self == Self::Open { &OPEN } else { &PRIVATE })
    }
}
