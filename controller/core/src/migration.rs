//! The term of an active controller whose store is below the lowest supported `janus.version`.
//!
//! The controller publishes the metadata, so that tools can export it and the brokers' summaries are
//! compared with it. It has no timers and issues no commands. It commits only what
//! [`metadata::control::check_command_level`] allows below the floor: the migration, and the
//! changes that remove an obstacle to it. After each commit the term ends, and the driver loads the
//! store again.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::join_all;
use metadata::control::{OlderReleaseRunning, Server};
use metadata::migration::MigrationRequired;
use metadata::{ClusterImage, Leadership, TermStart};
use tokio::sync::watch;
use tracing::warn;

use crate::batch::{BATCH_COMMANDS_MAX, CommandRequest, DecidedBatch};
use crate::driver::ActiveControllerDriver;
use crate::features::from_wire;
use crate::term::{StepDownReason, lineage_record};
use crate::watch::CommittedImage;

impl ActiveControllerDriver {
    pub(crate) async fn await_migration(
        &mut self,
        loaded: CommittedImage,
        start: TermStart,
        leadership: &mut watch::Receiver<Leadership>,
    ) -> StepDownReason {
        if let Some(older) = self.find_older_controller(&loaded.image).await {
            return StepDownReason::Fatal(older.into());
        }
        warn!("Not serving: {}", MigrationRequired(loaded.image.janus_version()));
        self.publication.publish(loaded.clone(), None);
        let leading = Leadership { epoch: loaded.epoch, leader: Some(self.options.me.id) };
        loop {
            let request = tokio::select! {
                biased;
                changed = leadership.changed() => match changed {
                    Ok(()) if *leadership.borrow_and_update() == leading => continue,
                    Ok(()) => return StepDownReason::Lost,
                    Err(_) => return StepDownReason::Shutdown,
                },
                () = self.store_guard.wait_for_conflict_report() => None,
                request = self.requests.recv() => match request {
                    None => return StepDownReason::Shutdown,
                    request => request,
                },
                // A heartbeat must not renew a lease.
                Some(_) = self.urgent.recv() => continue,
            };
            if let Err(conflict) = self.store_guard.recheck_store(&loaded) {
                return StepDownReason::Rejected(conflict);
            }
            if let Some(request) = request
                && let Err(ended) = self.handle_below_floor(&loaded, start, request).await
            {
                return ended;
            }
        }
    }

    /// Finds a controller that could serve the cluster, which this one would stall.
    async fn find_older_controller(&self, image: &ClusterImage) -> Option<OlderReleaseRunning> {
        let peers = self.bootstrap.peers.as_ref()?;
        let members = peers.other_member_endpoints();
        let probes = members.iter().map(|(id, endpoint)| peers.describe_quorum_of(*id, endpoint));
        let mut replies = join_all(probes).await.into_iter().flatten();
        let own = self.options.build.max_level;
        let older = replies.find(|it| from_wire(it.build.clone()).max_level < own)?;
        let server = Server::Controller(older.answered_by);
        Some(OlderReleaseRunning { server, level: image.janus_version() })
    }

    async fn handle_below_floor(
        &self,
        CommittedImage { epoch, offset, image }: &CommittedImage,
        start: TermStart,
        request: CommandRequest,
    ) -> Result<(), StepDownReason> {
        // A process that is already registered was never stopped, so it still serves clients.
        let running = request
            .registrations_below(self.options.build.max_level)
            .find(|(server, incarnation)| server.incarnation(image) == Some(*incarnation));
        if let Some((server, _)) = running {
            let older = OlderReleaseRunning { server, level: image.janus_version() };
            return Err(StepDownReason::Fatal(older.into()));
        }
        let queue = &mut VecDeque::from([request]);
        let DecidedBatch { mut commit, mut rest, finished } =
            DecidedBatch::assemble(image, queue, BATCH_COMMANDS_MAX, |image, command| {
                let outcome = metadata::decide(&self.options.defaults, image, command);
                let writes = outcome.as_ref().is_ok_and(|it| !it.is_empty());
                (Vec::from_iter(lineage_record(image, start).filter(|_| writes)), outcome)
            });
        let (mut offset, writes) = (*offset, commit.is_some());
        while let Some(part) = commit.map(Arc::new) {
            offset = self.store.commit_prepared(*epoch, &part).await?;
            commit = rest.take_next_commit(&part.image);
        }
        if writes {
            // The requester's next call must not find the outdated image.
            self.publication.end_streams();
        }
        finished.into_iter().for_each(|it| it.audit_and_respond(*epoch, offset));
        if writes { Err(StepDownReason::Reload) } else { Ok(()) }
    }
}
