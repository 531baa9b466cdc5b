//! Counts the deletions of SCRAM credentials.
//!
//! A broker may get several commits as one delta. Without the count, a user that was deleted and created
//! again would look like one whose password was replaced, and keep its sessions.

use crate::{ClusterImage, Config, ConfigResource, Record};

/// The cluster-wide key that stores the count. Clients do not see it.
pub const DELETED_CREDENTIALS: &str = "janus.deleted.credentials";

pub fn count(image: &ClusterImage) -> u64 {
    let values = image.configs.get(&ConfigResource::BrokerDefault);
    values.and_then(|it| it.get(DELETED_CREDENTIALS)?.parse().ok()).unwrap_or_default()
}

pub(crate) fn count_one_more(image: &ClusterImage) -> Record {
    let resource = ConfigResource::BrokerDefault;
    let mut values = image.config_values(&resource);
    values.insert(DELETED_CREDENTIALS.to_owned(), count(image).wrapping_add(1).to_string());
    Record::Config(Config { resource, values })
}
