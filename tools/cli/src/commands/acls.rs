//! `janus acls`: lists, adds and removes ACLs.

use std::collections::BTreeSet;
use std::net::IpAddr;

use admin_client::Client;
use anyhow::{Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use security::{
    AclBinding, AclEntry, AclFilter, CLUSTER_NAME, HostPattern, InvalidHost, Operation,
    PatternFilter, PatternType, Permission, Principal, ResourcePattern, ResourceType, WILDCARD,
};
use serde_json::{Value, json};
use util::UsageError;

use crate::arguments::GlobalOptions;
use crate::output::{Table, confirm};

/// List, add and remove ACLs
#[derive(Debug, Subcommand)]
pub(crate) enum Acls {
    /// List ACLs; for a resource, also the wildcard and prefixed ACLs that apply to it
    #[command(
        after_help = "Examples:\n  janus acls list\n  janus acls list --topic orders\n  janus acls list --user alice"
    )]
    List(AclSelectionArgs),
    /// Allow or deny operations on resources
    #[command(
        after_help = "Examples:\n  janus acls add --user alice --producer --topic orders\n  \
            janus acls add --user bob --consumer --topic shop. --group shop. --prefixed\n  \
            janus acls add --user '*' --deny --operation delete --topic '*'",
        group = ArgGroup::new("who").args(["user", "principal"]).multiple(true).required(true),
        group = ArgGroup::new("what").args(["operation", "producer", "consumer"]).multiple(true).required(true),
        group = ArgGroup::new("where").args(["topic", "group", "transactional_id", "cluster"]).multiple(true).required(true),
    )]
    Add(AclSelectionArgs),
    /// Remove the ACLs that match all given options; denials only with --deny
    #[command(
        after_help = "Examples:\n  janus acls remove --user alice --producer --topic orders\n  janus acls remove --user bob --yes",
        group = ArgGroup::new("which").args(["user", "principal", "topic", "group", "transactional_id", "cluster"]).multiple(true).required(true),
    )]
    Remove {
        #[command(flatten)]
        selection: AclSelectionArgs,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AclSelectionArgs {
    /// A user name, or * for all users
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// A principal with its type, such as User:alice
    #[arg(long, value_name = "TYPE:NAME")]
    principal: Vec<Principal>,
    /// The client's IP address, a range of addresses, or *
    #[arg(long, value_name = "IP[/BITS]", value_parser = parse_host)]
    host: Option<String>,
    /// A topic, or * for all
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A consumer group, or * for all
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// A transactional ID, or * for all
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster resource
    #[arg(long)]
    cluster: bool,
    /// Treat the resource names as prefixes
    #[arg(long)]
    prefixed: bool,
    /// ACL operation: read, write, create, delete, alter, describe, describe-configs,
    /// alter-configs, cluster-action, idempotent-write or all
    #[arg(long, value_name = "OPERATION,...", value_delimiter = ',')]
    operation: Vec<Operation>,
    /// Producer ACLs: write, describe and create on topics; write and describe on transactional IDs
    #[arg(long, requires = "topic")]
    producer: bool,
    /// Consumer ACLs: read and describe on topics; read on groups
    #[arg(long, requires_all = ["topic", "group"])]
    consumer: bool,
    /// Select DENY ACLs instead of ALLOW ACLs
    #[arg(long)]
    deny: bool,
}

impl Acls {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (acls, title) = match self {
            Self::List(selection) => {
                let permission = selection.deny.then_some(Permission::Deny);
                (
                    selection
                        .fetch_matching_acls(
                            &mut common.connect().await?,
                            PatternFilter::Match,
                            permission,
                        )
                        .await?,
                    None,
                )
            }
            Self::Add(selection) => {
                let acls = selection.bindings()?;
                common.connect().await?.create_acls(&acls).await?;
                (acls, Some("added"))
            }
            Self::Remove { selection, yes } => {
                let mut client = common.connect().await?;
                let literal = PatternFilter::Only(PatternType::Literal);
                let acls = selection
                    .fetch_matching_acls(&mut client, literal, Some(selection.permission()))
                    .await?;
                ensure!(
                    !acls.is_empty(),
                    "no ACL matches; see `janus acls list`, and the options --prefixed and --deny"
                );
                if !yes {
                    acls.iter().for_each(|acl| {
                        common.output().note(acl.to_string().escape_debug().to_string())
                    });
                    confirm(&format!("Remove the matching ACLs ({})?", acls.len()))?;
                }
                client.delete_acls(&acls).await?;
                (acls, Some("removed"))
            }
        };
        let document: Vec<Value> = acls.iter().map(acl_json).collect();
        Ok(common.output().print_json_or_table(&document, || table(&acls, title))?)
    }
}

impl AclSelectionArgs {
    fn principals(&self) -> Vec<Principal> {
        self.user.iter().map(|it| Principal::user(it)).chain(self.principal.clone()).collect()
    }

    fn permission(&self) -> Permission {
        if self.deny { Permission::Deny } else { Permission::Allow }
    }

    fn patterns(&self) -> Vec<ResourcePattern> {
        use ResourceType::{Cluster, Group, Topic, TransactionalId};
        let pattern_type = if self.prefixed { PatternType::Prefixed } else { PatternType::Literal };
        let named =
            [(Topic, &self.topic), (Group, &self.group), (TransactionalId, &self.transactional_id)];
        let named = named.into_iter().flat_map(|(kind, names)| {
            names.iter().map(move |it| ResourcePattern::new(kind, pattern_type, it))
        });
        named
            .chain(
                self.cluster
                    .then(|| ResourcePattern::new(Cluster, PatternType::Literal, CLUSTER_NAME)),
            )
            .collect()
    }

    fn operations(&self, resource_type: ResourceType) -> BTreeSet<Operation> {
        use Operation::{Create, Describe, Read, Write};
        let (producer, consumer): (&[Operation], &[Operation]) = match resource_type {
            ResourceType::Topic => (&[Write, Describe, Create], &[Read, Describe]),
            ResourceType::Group => (&[], &[Read]),
            ResourceType::TransactionalId => (&[Write, Describe], &[]),
            _ => (&[], &[]),
        };
        let roles = producer
            .iter()
            .filter(|_| self.producer)
            .chain(consumer.iter().filter(|_| self.consumer));
        roles.chain(&self.operation).copied().collect()
    }

    /// The ACLs to add. Fails if an ACL could never have an effect.
    fn bindings(&self) -> Result<Vec<AclBinding>, UsageError> {
        if let Some(user) = self.user.iter().find(|it| it.is_empty() || it.starts_with("User:")) {
            return Err(UsageError::new(format!(
                "--user {user:?}: expected a name without a type; or use --principal"
            )));
        }
        for principal in self.principals() {
            if let Some(mistake) = principal.likely_typo() {
                return Err(UsageError::new(format!(
                    "{:?}: {mistake}; repeat --user NAME for each user",
                    principal.as_str()
                )));
            }
        }
        let mut acls = BTreeSet::new();
        for pattern in self.patterns() {
            let kind = pattern.resource_type;
            let (operations, valid) = (self.operations(kind), kind.operations());
            if operations.is_empty()
                || operations.iter().any(|it| *it != Operation::All && !valid.contains(it))
            {
                let valid: Vec<&str> = valid.iter().map(|it| it.name()).collect();
                return Err(UsageError::new(format!(
                    "the --operation for a {kind} must be {} or All",
                    valid.join(", ")
                )));
            }
            if kind == ResourceType::Topic
                && pattern.name.contains('*')
                && (self.prefixed || &*pattern.name != WILDCARD)
            {
                return Err(UsageError::new(
                    "* is a wildcard only as a whole name; for a prefix, leave it out and use --prefixed",
                ));
            }
            let is_legal = |it: char| it.is_ascii_alphanumeric() || "._-*".contains(it);
            if kind == ResourceType::Topic && !pattern.name.chars().all(is_legal) {
                return Err(UsageError::new(format!(
                    "no topic name can match {:?}; repeat --topic for each topic",
                    &*pattern.name
                )));
            }
            for operation in operations {
                for principal in self.principals() {
                    let host = self.host.as_deref().unwrap_or(WILDCARD).into();
                    let entry =
                        AclEntry { principal, host, operation, permission: self.permission() };
                    acls.insert(AclBinding { pattern: pattern.clone(), entry });
                }
            }
        }
        acls.iter()
            .try_for_each(AclBinding::validate)
            .map_err(|error| UsageError::new(error.to_string()))?;
        Ok(acls.into_iter().collect())
    }

    /// Lists the ACLs that the flags select. `literal` is the pattern filter to use without
    /// `--prefixed`.
    async fn fetch_matching_acls(
        &self,
        client: &mut Client,
        literal: PatternFilter,
        permission: Option<Permission>,
    ) -> Result<Vec<AclBinding>> {
        let pattern_type = if self.prefixed {
            PatternFilter::Only(PatternType::Prefixed)
        } else {
            PatternFilter::Any
        };
        let all = AclFilter { pattern_type, permission, ..Default::default() };
        let filter = |pattern: ResourcePattern| AclFilter {
            resource_type: Some(pattern.resource_type),
            pattern_type: if pattern.pattern_type == PatternType::Literal {
                literal
            } else {
                pattern_type
            },
            name: Some(pattern.name.to_string()),
            ..all.clone()
        };
        let filters: Vec<AclFilter> = self.patterns().into_iter().map(filter).collect();
        let mut acls = BTreeSet::new();
        for filter in if filters.is_empty() { vec![all] } else { filters } {
            acls.extend(client.describe_acls(&filter).await?);
        }
        let principals = self.principals();
        let any_operation = self.operation.is_empty() && !self.producer && !self.consumer;
        acls.retain(|AclBinding { pattern, entry }| {
            (principals.is_empty() || principals.contains(&entry.principal))
                && (self.host.is_none() || self.host == parse_host(&entry.host).ok())
                && (any_operation
                    || self.operations(pattern.resource_type).contains(&entry.operation))
        });
        Ok(acls.into_iter().collect())
    }
}

/// Parses an ACL host into Kafka's form, with IPv6 addresses unabbreviated, because Kafka compares
/// hosts as text.
fn parse_host(text: &str) -> Result<String, UsageError> {
    Ok(match text.parse().map_err(|error: InvalidHost| UsageError::new(error.to_string()))? {
        HostPattern::Any => text.to_owned(),
        HostPattern::Address(IpAddr::V4(address)) => address.to_string(),
        HostPattern::Address(IpAddr::V6(it)) => it.segments().map(|it| format!("{it:x}")).join(":"),
        HostPattern::Range(range) => range.to_string(),
    })
}

pub(super) fn acl_json(AclBinding { pattern, entry }: &AclBinding) -> Value {
    json!({
        "resource_type": pattern.resource_type,
        "pattern_type": pattern.pattern_type,
        "name": pattern.name,
        "principal": entry.principal,
        "host": entry.host,
        "operation": entry.operation,
        "permission": entry.permission,
    })
}

fn table(acls: &[AclBinding], title: Option<&str>) -> Table {
    let mut table =
        Table::new(["resource", "pattern", "name", "principal", "host", "operation", "permission"]);
    if let Some(title) = title {
        table.set_title(format!("{title}:"));
    }
    for acl @ AclBinding { pattern, entry } in acls {
        let [name, principal, host] = acl.string_fields();
        let (kind, pattern_type) = (pattern.resource_type.name(), pattern.pattern_type.name());
        let cells = [
            kind,
            pattern_type,
            name,
            principal,
            host,
            entry.operation.name(),
            entry.permission.name(),
        ];
        table.add_row(cells.map(str::to_owned));
    }
    table
}
