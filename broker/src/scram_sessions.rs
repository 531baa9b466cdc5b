//! Wakes the sessions of a SCRAM user when its credential may have changed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use metadata::{ConfigResource, Record};
use security::ScramMechanism;
use tokio::sync::watch;
use util::locks;

type Credential = (Arc<str>, ScramMechanism);

#[derive(Default)]
pub struct ScramSessions(Mutex<BTreeMap<Credential, watch::Sender<()>>>);

impl ScramSessions {
    pub fn subscribe(&self, user: Arc<str>, mechanism: ScramMechanism) -> watch::Receiver<()> {
        locks::lock(&self.0).entry((user, mechanism)).or_default().subscribe()
    }

    /// Call this after the image with these `records` is published.
    pub fn on_metadata_update(&self, records: &[Record], is_incremental: bool) {
        let (mut users, mut wakes_all) = (locks::lock(&self.0), !is_incremental);
        for record in records {
            match record {
                Record::UserCredential(it) => {
                    let key = (it.user.clone(), it.mechanism);
                    users.get(&key).map(|sessions| sessions.send(()));
                }
                Record::Config(it) => {
                    wakes_all |= matches!(
                        it.resource,
                        ConfigResource::BrokerDefault | ConfigResource::Broker(_)
                    );
                }
                _ => {}
            }
        }
        if wakes_all {
            users.retain(|_, sessions| sessions.send(()).is_ok());
        }
    }
}
