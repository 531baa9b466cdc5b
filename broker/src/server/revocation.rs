//! Notices that the credential of an open connection has stopped being valid.
//!
//! A connection polls its [`Revocation`]s before it does anything else. So it sends nothing that was
//! written after this broker learned of the change.

use std::sync::Arc;
use std::time::Duration;

use config::setting;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use metadata::deleted_users;
use metadata::deletion_defaults::broker_settings;
use security::{ScramCredential, ScramMechanism};
use tls::PeerChain;
use tokio::time::{Instant, sleep, sleep_until};

use crate::broker::Broker;
use crate::clock::now_ms;

/// The longest wait for a time of day, because the clock may be set meanwhile.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_mins(10);

/// Resolves to the reason when a credential ends.
pub(super) type Revocation = BoxFuture<'static, String>;

/// Watches the SCRAM credential with which a client has just authenticated. `None` if it has changed
/// during the SASL exchange.
pub(super) fn of_password(
    broker: Arc<Broker>,
    user: &str,
    (mechanism, proved): (ScramMechanism, ScramCredential),
) -> Option<Revocation> {
    let user: Arc<str> = user.into();
    let mut changes = broker.scram_sessions.subscribe(user.clone(), mechanism);
    let image = broker.image();
    image.scram_credential(&user, mechanism).filter(|it| **it == proved)?;
    let (mut known, mut deletions) = (proved, deleted_users::count(&image));
    let revocation = async move {
        let (mut replaced_at, mut end) = (None, None);
        loop {
            tokio::select! {
                biased;
                Ok(()) = changes.changed() => {}
                Some(()) = OptionFuture::from(end.map(sleep_until)) => {
                    return "its password was replaced".to_owned();
                }
                else => break,
            }
            let image = broker.image();
            let Some(current) = image.scram_credential(&user, mechanism) else { break };
            let counted = std::mem::replace(&mut deletions, deleted_users::count(&image));
            if *current != known {
                // The deletion may be another user's, but that cannot be told.
                if deletions != counted {
                    break;
                }
                known = current.clone();
                replaced_at.get_or_insert_with(Instant::now);
            }
            if let Some(replaced_at) = replaced_at {
                let grace_ms = broker_settings(&broker.settings, &image, broker.options.id)
                    .get(setting!("janus.sasl.replaced.password.grace.ms"));
                let grace = Duration::from_millis(grace_ms.unsigned_abs().into());
                end = Some(replaced_at + grace);
            }
        }
        "its user was deleted".to_owned()
    };
    Some(revocation.boxed())
}

pub(super) fn of_ticket(expires_ms: i64) -> Revocation {
    Box::pin(async move {
        while now_ms() < expires_ms {
            wait_for_clock(expires_ms).await;
        }
        "its Kerberos ticket has expired".to_owned()
    })
}

/// Follows the trust store of a listener, and the validity of a client's certificates.
pub(super) fn of_certificate(broker: &Broker, listener: Arc<str>, chain: PeerChain) -> Revocation {
    let mut configs = broker.network.subscribe();
    Box::pin(async move {
        loop {
            let config = configs.borrow_and_update().listeners.get(&*listener).cloned();
            let Some(acceptor) = config.and_then(|it| it.security.tls.clone()) else {
                return "its listener was removed".to_owned();
            };
            let reloaded = acceptor.stores().changed();
            let expires_ms = chain.next_expiry_ms(now_ms());
            if let Err(reason) = acceptor.verify_client(&chain) {
                return reason;
            }
            tokio::select! {
                biased;
                Ok(()) = configs.changed() => {}
                () = reloaded => {}
                () = wait_for_clock(expires_ms) => {}
            }
        }
    })
}

/// May return earlier.
async fn wait_for_clock(unix_ms: i64) {
    let left = Duration::from_millis(unix_ms.saturating_sub(now_ms()).max(1).unsigned_abs());
    sleep(left.min(CLOCK_CHECK_INTERVAL)).await;
}
