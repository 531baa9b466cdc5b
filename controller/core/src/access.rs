//! Access control on the controller: checks the role of each calling server, and the ACLs and
//! mutation quota of clients whose requests a broker forwards.
//!
//! The forwarding broker has already authorized its client, but the broker's ACLs may be outdated.

use std::net::IpAddr;
use std::time::Duration;

use config::{Setting, Settings, setting};
use grpc::ForwardedClient;
use grpc::auth::{Peer, Role};
use metadata::control::{MirrorCommand, TierCommand, TopicSelector};
use metadata::{
    ClusterImage, Command, ConfigResource, ControlError, ControllerSettings, Record, decide,
};
use security::ResourceType::{Group, Topic};
use security::{
    AUDIT_TARGET, Action, AuditLog, Authorizer, Client, Decision, Operation, Principal,
    QuotaEntity, QuotaKey, RateLimit, ResourceType, TokenBuckets, resolve_quota,
};
use tokio::time::Instant;
use tonic::{Request, Status};

/// The controller's settings for ACLs, quotas and the first users.
#[derive(Clone, Debug)]
pub struct AccessOptions {
    pub authorizer: Option<Authorizer>,
    /// The window over which an idle client accumulates controller mutation quota.
    pub mutation_burst: Duration,
    /// The users of a new cluster (`janus format --add-scram`).
    pub initial_users: Vec<config::initial_users::InitialUser>,
}

impl AccessOptions {
    pub fn new(settings: &Settings) -> Self {
        let read = |key: Setting<i32>| u64::from(settings.get(key).unsigned_abs());
        let seconds = read(setting!("controller.quota.window.num"))
            * read(setting!("controller.quota.window.size.seconds"));
        Self {
            authorizer: settings.authorizer(),
            mutation_burst: Duration::from_secs(seconds),
            initial_users: Vec::new(),
        }
    }

    pub(crate) fn initial_user_commands(&self) -> impl Iterator<Item = Command> {
        self.initial_users.iter().cloned().map(|(user, mechanism, credential)| {
            let (user, credential) = (user.into(), Some(credential.into()));
            Command::AlterUserCredential(metadata::UserCredential { user, mechanism, credential })
        })
    }
}

impl Default for AccessOptions {
    fn default() -> Self {
        Self::new(&Settings::default())
    }
}

/// A Kafka client whose request a broker forwards.
pub(crate) struct ForwardedCaller {
    principal: Principal,
    address: IpAddr,
    client_id: String,
    strict_quota: bool,
    pub(crate) throttle_time: Duration,
}

pub(crate) struct AccessControl {
    options: AccessOptions,
    defaults: ControllerSettings,
    audit: AuditLog,
    mutations: TokenBuckets<QuotaEntity>,
    role_warnings: TokenBuckets<()>,
    started: Instant,
}

impl AccessControl {
    pub(crate) fn new(options: AccessOptions, defaults: ControllerSettings) -> Self {
        let (audit, mutations, role_warnings) = Default::default();
        Self { options, defaults, audit, mutations, role_warnings, started: Instant::now() }
    }

    /// Rejects a request from a server without the required role. Without a cluster secret,
    /// requests have no authenticated sender, so roles are not checked.
    pub(crate) fn require_role<T>(
        &self,
        request: &Request<T>,
        method: &str,
        roles: &[Role],
    ) -> Result<(), Status> {
        match request.extensions().get::<Peer>() {
            Some(peer) if !roles.contains(&peer.role) => {
                Err(self.log_and_deny(*peer, &format!("call {method}")))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a peer may submit these commands, and that only a broker forwards for a client.
    pub(crate) fn authorize_sender(
        &self,
        peer: Option<Peer>,
        commands: &[Command],
        forwarded: Option<ForwardedClient>,
    ) -> Result<Option<ForwardedCaller>, Status> {
        if let Some(peer) = peer {
            if forwarded.is_some() && peer.role != Role::Broker {
                return Err(self.log_and_deny(peer, "forward the principal of a client"));
            }
            if !commands.iter().all(|command| may_submit(peer, command)) {
                return Err(self.log_and_deny(peer, "submit a command of another server or role"));
            }
        }
        let Some(ForwardedClient { principal, address, client_id, strict_quota }) = forwarded
        else {
            return Ok(None);
        };
        let (Ok(principal), Ok(address)) = (principal.parse(), address.parse()) else {
            return Err(Status::invalid_argument(
                "the forwarded principal or address is malformed",
            ));
        };
        Ok(Some(ForwardedCaller {
            principal,
            address,
            client_id,
            strict_quota,
            throttle_time: Duration::ZERO,
        }))
    }

    fn log_and_deny(&self, Peer { role, node_id }: Peer, what: &str) -> Status {
        let message = format!("{role:?} {node_id} is not authorized to {what}");
        let limit = RateLimit::new(1.0, Duration::from_secs(20));
        if self.role_warnings.try_charge(&(), limit, 1.0, self.started.elapsed()).is_ok() {
            tracing::warn!(target: AUDIT_TARGET, "{message}");
        }
        Status::permission_denied(message)
    }

    pub(crate) fn authorize_and_charge(
        &self,
        image: &ClusterImage,
        client: &mut ForwardedCaller,
        command: &Command,
    ) -> Result<(), ControlError> {
        if let Some(authorizer) = &self.options.authorizer {
            let client = Client {
                principal: &client.principal,
                address: client.address,
                id: &client.client_id,
            };
            self.authorize(authorizer, image, client, required_action(image, command)?)?;
        }
        self.charge_mutation_quota(image, client, command)
    }

    fn authorize(
        &self,
        authorizer: &Authorizer,
        image: &ClusterImage,
        client: Client<'_>,
        action: Action<'_>,
    ) -> Result<(), ControlError> {
        let on_cluster = matches!(action.operation, Operation::Create | Operation::Delete)
            && authorizer.decide(&image.acls, client, action.operation.on_cluster())
                == Decision::Allowed;
        let decision = if on_cluster {
            Decision::Allowed
        } else {
            authorizer.decide(&image.acls, client, action)
        };
        self.audit.record("Submit", client, action, &decision, authorizer.audit_only, || {
            self.started.elapsed()
        });
        match decision == Decision::Allowed || authorizer.audit_only {
            true => Ok(()),
            false => Err(ControlError::AuthorizationFailed(action.resource_type)),
        }
    }

    fn charge_mutation_quota(
        &self,
        image: &ClusterImage,
        client: &mut ForwardedCaller,
        command: &Command,
    ) -> Result<(), ControlError> {
        let quota = resolve_quota(
            &image.quotas,
            QuotaKey::ControllerMutationRate,
            client.principal.name(),
            &client.client_id,
        );
        let Some((entity, rate)) = quota else { return Ok(()) };
        let partitions = match self.mutated_partitions(image, command) {
            0 => return Ok(()),
            count => count as f64,
        };
        let (limit, now) =
            (RateLimit::new(rate, self.options.mutation_burst), self.started.elapsed());
        if !client.strict_quota {
            client.throttle_time = self.mutations.charge(&entity, limit, partitions, now);
        } else if let Err(debt) = self.mutations.try_charge(&entity, limit, partitions, now) {
            client.throttle_time = debt;
            return Err(ControlError::ThrottlingQuotaExceeded);
        }
        Ok(())
    }

    /// How many partitions a command would create or delete, which is its cost against the mutation
    /// quota. Zero if the command would fail, or is a retry of one that was already applied.
    fn mutated_partitions(&self, image: &ClusterImage, command: &Command) -> usize {
        if !matches!(
            command,
            Command::CreateTopic(_)
                | Command::CreatePartitions { .. }
                | Command::DeleteTopic { .. }
                | Command::Mirror(MirrorCommand::Create { .. })
        ) {
            return 0;
        }
        let partitions = |record: &Record| match record {
            Record::Partition(it) => usize::from(!image.partitions.contains_key(&it.id)),
            Record::TopicRemoved(name) => image.partitions_of(name).count(),
            _ => 0,
        };
        decide(&self.defaults, image, command).iter().flatten().map(partitions).sum()
    }
}

/// Whether `peer` may submit `command`. A server may submit commands about itself only with its own
/// node ID. Brokers may also submit administrative commands for their clients.
fn may_submit(peer: Peer, command: &Command) -> bool {
    let is = |role, node_id| peer == Peer { role, node_id };
    match command {
        Command::RegisterBroker(it) => is(Role::Broker, it.id),
        Command::AlterPartition(it) => is(Role::Broker, it.broker),
        Command::SetReplicaState(it) => is(Role::Broker, it.broker),
        Command::AllocateProducerIds { broker, .. }
        | Command::ElectReplica { broker, .. }
        | Command::CompareLogs { broker, .. }
        | Command::RecordDeletion { broker, .. } => is(Role::Broker, *broker),
        Command::Mirror(
            MirrorCommand::RestartLog { leader, .. }
            | MirrorCommand::ElectForTruncation(leader)
            | MirrorCommand::ElectForTieredTruncation { leader, .. },
        ) => is(Role::Broker, leader.broker),
        Command::Tier(it) => match it.leader() {
            Some(leader) => is(Role::Broker, leader.broker),
            None => peer.role == Role::Broker,
        },
        Command::RegisterController(it) => is(Role::Controller, it.id),
        Command::DeclareSettings(_)
        | Command::DeclareAccessRules(_)
        | Command::PublishDeletionDefaults(_) => false,
        Command::FenceBroker { .. }
        | Command::UnfenceBroker { .. }
        | Command::BeginControlledShutdown { .. }
        | Command::BalanceLeaders { .. }
        | Command::Reconcile
        | Command::FormCluster { .. }
        | Command::ChangeMode(_)
        | Command::RemoveController { .. } => peer.role == Role::Tool,
        Command::CreateTopic(_)
        | Command::DeleteTopic { .. }
        | Command::CreatePartitions { .. }
        | Command::AlterConfigs(_)
        | Command::UnregisterBroker { .. }
        | Command::ElectLeader { .. }
        | Command::ReassignPartition { .. }
        | Command::PlanReassignment { .. }
        | Command::UpdateFeatures(_)
        | Command::Recover(_)
        | Command::CreateAcls(_)
        | Command::DeleteAcls(_)
        | Command::AlterUserCredential(_)
        | Command::Mirror(MirrorCommand::Create { .. } | MirrorCommand::Change(_))
        | Command::AlterClientQuota(_) => peer.role != Role::Controller,
    }
}

fn required_action<'a>(
    image: &'a ClusterImage,
    command: &'a Command,
) -> Result<Action<'a>, ControlError> {
    use Operation::{Alter, AlterConfigs, Create, Delete};
    Ok(match command {
        Command::CreateTopic(it) => Create.on(Topic, &it.name),
        Command::DeleteTopic { topic: TopicSelector::Name(name) } => Delete.on(Topic, name),
        Command::DeleteTopic { topic: TopicSelector::Id(id) } => {
            Delete.on(Topic, image.topic_names.get(id).ok_or(ControlError::UnknownTopicId(*id))?)
        }
        Command::CreatePartitions { topic, .. } => Alter.on(Topic, topic),
        Command::AlterConfigs(it) => match &it.resource {
            ConfigResource::Topic(name) => AlterConfigs.on(Topic, name),
            ConfigResource::Group(name) => AlterConfigs.on(Group, name),
            ConfigResource::Broker(_)
            | ConfigResource::BrokerDefault
            | ConfigResource::ClientMetrics(_) => AlterConfigs.on_cluster(),
        },
        Command::AlterClientQuota(_) => AlterConfigs.on_cluster(),
        Command::UnregisterBroker { .. }
        | Command::ElectLeader { .. }
        | Command::ElectReplica { .. }
        | Command::ReassignPartition { .. }
        | Command::PlanReassignment { .. }
        | Command::UpdateFeatures(_)
        | Command::Recover(_)
        | Command::CreateAcls(_)
        | Command::DeleteAcls(_)
        | Command::Mirror(MirrorCommand::Create { .. } | MirrorCommand::Change(_))
        | Command::Tier(TierCommand::Claim { .. } | TierCommand::Attach { .. })
        | Command::AlterUserCredential(_) => Alter.on_cluster(),
        // Reject all other commands, because no Kafka client request produces them.
        _ => return Err(ControlError::AuthorizationFailed(ResourceType::Cluster)),
    })
}
