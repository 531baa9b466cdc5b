//! Submit: decodes commands, passes them to the driver, and encodes their outcomes.

use bytes::Bytes;
use tokio::time::Instant;
use tonic::Status;

use grpc::auth::Peer;
use grpc::{SubmitReply, SubmitRequest};
use metadata::access_rules::{self, Declaration};
use metadata::codec::{self, DecodeError};
use metadata::control::{DeclareSettings, RegisterBroker, Server};
use metadata::features::{JANUS_VERSION, LATEST, Level};
use metadata::{ClusterImage, Command, CommandResult, ControlError, Record};
use security::AccessRules;

use super::{ControllerService, RequestError, enqueue_and_wait};
use crate::batch::{CommandRequest, RequestResult};
use crate::{epoch, features};

/// The maximum number of commands in one Submit request.
const COMMANDS_MAX: usize = 1000;

impl ControllerService {
    pub(super) async fn handle_submit(
        &self,
        peer: Option<Peer>,
        request: SubmitRequest,
    ) -> Result<SubmitReply, Status> {
        if request.commands.len() > COMMANDS_MAX {
            return Err(Status::invalid_argument(format!(
                "the request has {} commands, but at most {COMMANDS_MAX} are allowed",
                request.commands.len()
            )));
        }
        let redirect = || SubmitReply { not_active: Some(self.not_active()), ..Default::default() };
        let Some(published) = self.publication.current() else { return Ok(redirect()) };
        let (mut commands, mut unknown) = (Vec::new(), Vec::new());
        for (index, bytes) in request.commands.iter().enumerate() {
            match codec::decode_command(bytes) {
                Ok(command) => commands.push(command),
                Err(DecodeError::NewerFormat { found }) => unknown.push((index, found)),
                Err(error) => {
                    return Err(Status::invalid_argument(format!("cannot decode: {error}")));
                }
            }
        }
        let mut client = self.access.authorize_sender(peer, &commands, request.forwarded)?;
        let mut rejected = Vec::new();
        if let Some(client) = &mut client {
            for (index, command) in std::mem::take(&mut commands).into_iter().enumerate() {
                match self.access.authorize_and_charge(&published.image, client, &command) {
                    Ok(()) => commands.push(command),
                    Err(error) => rejected.push((index, error)),
                }
            }
        }
        let registration = match &commands[..] {
            [Command::RegisterBroker(it)] => Some(it.clone()),
            _ => None,
        };
        let rules = request.declared.as_ref().and_then(|it| it.access_rules.as_deref());
        let rules: Option<AccessRules> = (rules.map(serde_json::from_str).transpose())
            .map_err(|error| Status::invalid_argument(format!("access rules: {error}")))?;
        if let Some(registration) = &registration
            && let Err(error) = self.admit_broker(registration, rules.as_ref(), &published.image)
        {
            let outcomes = vec![codec::encode_outcome(&Err(error)).into()];
            return Ok(SubmitReply { outcomes, ..Default::default() });
        }
        self.attach_feature_level_reports(&published.image, &mut commands).await;
        let build = features::from_wire(request.build);
        let registering: Vec<_> = commands.iter().filter_map(Server::registered_by).collect();
        let submitted = commands.len();
        if let Some(grpc::DeclaredSettings { min_insync_replicas, .. }) = request.declared {
            commands.extend(registering.iter().map(|&(server, incarnation)| {
                Command::DeclareSettings(DeclareSettings {
                    server,
                    incarnation,
                    min_insync_replicas,
                })
            }));
        }
        commands.extend(registration.as_ref().zip(rules).map(|(broker, rules)| {
            let (broker, incarnation) = (broker.id, broker.incarnation);
            Command::DeclareAccessRules(Declaration { broker, incarnation, rules })
        }));
        let requester = match request.client.is_empty() {
            true => request.principal,
            false => format!("{} ({})", request.principal, request.client),
        };
        let (queued, response) = CommandRequest::new(commands);
        let response = enqueue_and_wait(
            &self.requests,
            queued.with_sender_level(build.max_level).with_requester(requester),
            response,
        )
        .await;
        let RequestResult { epoch, offset, mut outcomes } = match response {
            Ok(response) => response,
            Err(RequestError::NotActive) => return Ok(redirect()),
            Err(RequestError::Busy) => {
                return Err(Status::resource_exhausted(
                    "the controller's queue is full; retry later",
                ));
            }
        };
        outcomes.truncate(submitted);
        // Before a migration every registration is rejected, through no fault of the broker.
        if let Some((broker, outcome)) = registration.zip(outcomes.first())
            && !published.image.needs_migration()
        {
            self.rejected_brokers.record_registration_outcome(
                &broker,
                outcome.as_ref().err(),
                Instant::now(),
            );
            if outcome.is_ok()
                && let Some(warning) =
                    published.image.shared_address_warning(broker.id, &broker.listeners)
            {
                tracing::warn!("{warning}");
            }
        }
        for (server, incarnation) in registering {
            // Record which software version the registering server runs. If this controller is no
            // longer active, redirect the server, so that it registers again with the new one.
            let Some(published) = self.publication.current() else { return Ok(redirect()) };
            self.builds.record(&published.image, server, incarnation, &build);
        }
        for (index, error) in rejected {
            outcomes.insert(index, Err(error));
        }
        for (index, level) in unknown {
            let reason = format!(
                "this operation requires {JANUS_VERSION} {level}, but controller {} only supports \
                 levels up to {LATEST}; upgrade the controllers",
                self.id
            );
            outcomes.insert(index, Err(ControlError::UnsupportedVersion(reason)));
        }
        Ok(SubmitReply {
            not_active: None,
            throttle_time_ms: client.map_or(0, |it| it.throttle_time.as_millis() as u32),
            epoch: Some(epoch::to_wire(epoch)),
            offset,
            outcomes: outcomes
                .into_iter()
                .map(|it| encode_truncated_outcome(it, build.max_level))
                .collect(),
        })
    }

    /// Rejects a second process of a broker, and one that would enforce less than the cluster.
    fn admit_broker(
        &self,
        broker: &RegisterBroker,
        rules: Option<&AccessRules>,
        image: &ClusterImage,
    ) -> Result<(), ControlError> {
        let now = Instant::now();
        self.rejected_brokers.reject_known_duplicate(broker, now)?;
        let checked = rules.map_or(Ok(()), |it| it.check_against(&access_rules::of_cluster(image)));
        checked.map_err(ControlError::WeakerAccessRules).inspect_err(|error| {
            self.rejected_brokers.record_registration_outcome(broker, Some(error), now);
        })
    }

    async fn attach_feature_level_reports(&self, image: &ClusterImage, commands: &mut [Command]) {
        if !commands.iter().any(|command| matches!(command, Command::UpdateFeatures(_))) {
            return;
        }
        let reports = self.builds.collect_supported_levels(image, &self.connections).await;
        for command in commands {
            if let Command::UpdateFeatures(request) = command {
                request.reports = reports.clone();
            }
        }
    }
}

/// Encodes a command's outcome for the response. Only the first partition record is kept, so that
/// the response fits into a gRPC message. ACLs, credentials and records above the caller's feature
/// level (`sender`) are omitted.
fn encode_truncated_outcome(outcome: CommandResult, sender: Level) -> Bytes {
    let outcome = outcome.map(|mut records| {
        let mut partitions = 0;
        records.retain(|record| {
            let is_partition = matches!(record, Record::Partition(_));
            partitions += usize::from(is_partition);
            (!is_partition || partitions == 1)
                && !matches!(record, Record::Acls(_) | Record::UserCredential(_))
                && record.required_janus_version() <= sender
        });
        records
    });
    codec::encode_outcome(&outcome).into()
}
