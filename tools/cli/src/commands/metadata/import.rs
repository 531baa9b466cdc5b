//! `janus metadata import`: a new cluster gets the topics and the configuration of another one.
//!
//! Topics are created empty, with their original topic IDs. To keep the records of a cluster whose
//! metadata is lost, use `janus mode recover --from`.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;
use metadata::control::{
    AlterClientQuota, AlterConfigs, ConfigOperation, CreateTopic, without_derived_configs,
};
use metadata::{ClusterImage, Command, ConfigResource, UserCredential};
use security::{AclFilter, Permission, ScramMechanism};
use serde_json::json;
use util::words::plain_count_with_noun;

use super::export;
use crate::arguments::GlobalOptions;
use crate::commands::topics::wait_until_visible;
use crate::commands::voters::{Controllers, submit};

/// Import the topics, configuration, ACLs, users and quotas from a metadata export into an empty
/// cluster
#[derive(Debug, Args)]
#[command(after_help = "An export has no topic data: the topics start out empty.\n\nExample:\n  \
                  janus metadata import cluster.json")]
pub(crate) struct MetadataImportCommand {
    file: PathBuf,
    /// Compute a new replica assignment instead of using the exported broker ids
    #[arg(long)]
    place_anew: bool,
}

impl MetadataImportCommand {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (header, export) = export::read(&self.file)?;
        let controllers = Controllers::find_waiting_for_active(common).await?;
        let here = super::fetch(&controllers).await?.image;
        if here.janus_version() < export.janus_version() {
            bail!(
                "the export is at janus.version {}, but this cluster is at level {}; run `janus \
                 features finalize` first",
                export.janus_version(),
                here.janus_version()
            );
        }
        // Require an empty cluster, except for topics that an interrupted import already created.
        let stranger = here
            .topics
            .values()
            .find(|it| export.topics.get(&it.name).is_none_or(|exported| exported.id != it.id));
        if let Some(topic) = stranger {
            bail!(
                "the cluster already has a topic '{}': only a new, empty cluster can import the \
                 metadata of another one",
                topic.name
            );
        }
        let missing = self.missing_brokers(&export, &here);
        if !missing.is_empty() {
            bail!(
                "the export places replicas on brokers {missing:?}, which are not registered: start them, or \
                 compute a new assignment with --place-anew"
            );
        }
        let mut client = controllers.connect_to_active().await?;
        let topics = self.topic_commands(&export, &here);
        let (created, configured) = (topics.len(), config_commands(&export));
        for (name, command) in
            security_commands(&export, &here).iter().chain(&configured).chain(&topics)
        {
            submit(&mut client, &controllers.cluster_id, "janus metadata import", command)
                .await
                .with_context(|| format!("{name}; run the command again to resume"))?;
        }
        // Topics propagate to brokers in creation order, so waiting for the last one is enough.
        if let Some(last) = export.topics.keys().rfind(|it| !here.topics.contains_key(*it)) {
            wait_until_visible(&mut common.connect().await?, last).await?;
        }
        let document = json!({ "from": header.cluster_id, "topics": created, "configurations": configured.len() });
        Ok(common.output().print_json_or_message(&document, || {
            let topics = plain_count_with_noun(created, "topic");
            format!("created {topics} of cluster {}, without records", header.cluster_id)
        })?)
    }

    fn missing_brokers(&self, export: &ClusterImage, here: &ClusterImage) -> Vec<i32> {
        let named = export.by_broker.iter().filter(|(_, partitions)| !partitions.is_empty());
        let missing = named.map(|(id, _)| *id).filter(|id| !here.brokers.contains_key(id));
        missing.filter(|_| !self.place_anew).collect()
    }

    fn topic_commands(&self, export: &ClusterImage, here: &ClusterImage) -> Vec<(String, Command)> {
        let new = export.topics.values().filter(|it| !here.topics.contains_key(&it.name));
        let create = new.map(|topic| {
            let replicas = export.partitions_of(&topic.name).map(|it| it.replicas.to_vec());
            let replicas: Vec<Vec<i32>> = replicas.take(topic.partitions.max(0) as usize).collect();
            let configs = export.configs.get(&ConfigResource::Topic(topic.name.clone()));
            // Nobody chose the replicas of such a topic, so this cluster's default applies.
            let follows = export.partitions_of(&topic.name).any(|it| it.follows_cluster());
            let factor = replicas.first().filter(|_| !follows).map_or(-1, |it| it.len() as i16);
            let place_anew = self.place_anew || follows;
            let command = Command::CreateTopic(CreateTopic {
                name: topic.name.clone(),
                id: topic.id,
                partitions: if place_anew { topic.partitions } else { -1 },
                replication_factor: if place_anew { factor } else { -1 },
                assignments: if place_anew { Vec::new() } else { replicas },
                configs: configs.map(|it| (**it).clone()).unwrap_or_default(),
                validate_only: false,
            });
            (format!("create topic '{}'", topic.name), command)
        });
        create.collect()
    }
}

/// Builds the controller commands that import dynamic configs. Topic configs are excluded, because
/// they are set when each topic is created.
fn config_commands(export: &ClusterImage) -> Vec<(String, Command)> {
    let others = export.configs.iter().filter(|(it, _)| !matches!(it, ConfigResource::Topic(_)));
    let alter = others.filter_map(|(resource, values)| {
        let values = match resource {
            ConfigResource::BrokerDefault => without_derived_configs((**values).clone()),
            _ => (**values).clone(),
        };
        let set =
            |(key, value): (&String, &String)| (key.clone(), ConfigOperation::Set(value.clone()));
        let command = Command::AlterConfigs(AlterConfigs {
            resource: resource.clone(),
            replace: true,
            operations: values.iter().map(set).collect(),
            validate_only: false,
        });
        (!values.is_empty()).then(|| (format!("configure {resource:?}"), command))
    });
    alter.collect()
}

/// Builds the controller commands that import ACLs (DENY first), users and quotas. Existing users
/// keep their passwords, so that the import cannot lock the administrator out.
fn security_commands(export: &ClusterImage, here: &ClusterImage) -> Vec<(String, Command)> {
    const ACLS_PER_COMMAND: usize = 32;
    let mut acls = export.acls.find(&AclFilter::default());
    acls.sort_by_key(|it| it.entry.permission != Permission::Deny);
    let acls = acls
        .chunks(ACLS_PER_COMMAND)
        .map(|it| ("create ACLs".to_owned(), Command::CreateAcls(it.to_vec())));
    // Skip users who already have their own password in the target cluster, because importing a
    // credential for another SCRAM mechanism would give them a second password. A credential equal
    // to the exported one does not count, because an interrupted import created it.
    let has_own_password = |user: &str| {
        ScramMechanism::ALL.into_iter().any(|mechanism| {
            let own = here.scram_credential(user, mechanism);
            own.is_some() && own != export.scram_credential(user, mechanism)
        })
    };
    let users = export.credentials.iter().filter(|((user, _), _)| !has_own_password(user)).map(
        |(key, credential)| {
            let ((user, mechanism), credential) = (key.clone(), Some(credential.clone()));
            (
                format!("create user {user:?}"),
                Command::AlterUserCredential(UserCredential { user, mechanism, credential }),
            )
        },
    );
    let quotas = export.quotas.iter().map(|(entity, values)| {
        let changes = values.iter().map(|(key, rate)| (*key, Some(*rate))).collect();
        let request = AlterClientQuota { entity: entity.clone(), changes, validate_only: false };
        (format!("set the quotas of {:?}", entity.to_string()), Command::AlterClientQuota(request))
    });
    acls.chain(users).chain(quotas).collect()
}

#[cfg(test)]
mod tests {
    use security::ScramCredential;

    use super::*;

    fn with_admin(password: &[u8], mechanisms: &[ScramMechanism]) -> ClusterImage {
        let mut image = ClusterImage::default();
        for &mechanism in mechanisms {
            let credential =
                ScramCredential::from_salted_password(mechanism, password, vec![1], 4096);
            image.credentials.insert(("admin".into(), mechanism), credential.into());
        }
        image
    }

    #[test]
    fn an_existing_user_does_not_gain_an_exported_password() {
        let export = with_admin(b"old", &ScramMechanism::ALL);
        assert!(
            security_commands(&export, &with_admin(b"new", &[ScramMechanism::Sha512])).is_empty()
        );
        let interrupted = with_admin(b"old", &[ScramMechanism::Sha256]);
        assert_eq!(security_commands(&export, &interrupted).len(), 2);
    }
}
