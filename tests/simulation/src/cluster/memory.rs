//! Controllers that share a store in memory. An active controller that is lost is replaced at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use controller_core::quorum::{CoordinationBackend, QuorumChange, QuorumState, StoreError};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use grpc::QuorumMember;
use metadata::memory::MemoryStore;
use metadata::{ControllerId, MetadataStore};

use super::{ControlPlane, ControllerProcess, ProcessEnvironment, StopSignal, id_of};
use crate::kernel::NodeId;

pub struct MemoryControlPlane {
    store: Arc<MemoryStore>,
    running: BTreeSet<ControllerId>,
}

impl Default for MemoryControlPlane {
    fn default() -> Self {
        Self { store: Arc::new(MemoryStore::new(1)), running: BTreeSet::new() }
    }
}

impl ControlPlane for MemoryControlPlane {
    fn node_process(
        &mut self,
        site: ProcessEnvironment,
        stop: StopSignal,
    ) -> LocalBoxFuture<'static, ()> {
        let store = self.store.clone();
        let run = async move {
            let directory_id = metadata::Uuid::from_u128(id_of(site.node) as u128);
            let controller = ControllerProcess::bind(&site, directory_id).await;
            let members = site.layout.controller_endpoints();
            controller.run(Arc::new(MemoryQuorum { store, members }), stop).await;
        };
        run.boxed_local()
    }

    fn set_running(&mut self, node: NodeId, takes_part: bool) {
        let id = id_of(node);
        match takes_part {
            true => self.running.insert(id),
            false => self.running.remove(&id),
        };
        let leader = self.store.leadership().borrow().leader;
        if leader.is_none_or(|it| !self.running.contains(&it)) {
            match self.running.first() {
                Some(next) => drop(self.store.elect(*next)),
                None => self.store.depose(),
            }
        }
    }
}

struct MemoryQuorum {
    store: Arc<MemoryStore>,
    members: Vec<(ControllerId, String)>,
}

#[async_trait]
impl CoordinationBackend for MemoryQuorum {
    fn store(&self) -> Arc<dyn MetadataStore> {
        self.store.clone()
    }

    fn state(&self) -> QuorumState {
        let member = |(id, endpoint): &(ControllerId, String)| QuorumMember {
            id: *id,
            endpoint: endpoint.clone(),
            voter: true,
            ..Default::default()
        };
        QuorumState { members: self.members.iter().map(member).collect(), ..Default::default() }
    }

    async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), StoreError> {
        let heir = to.ok_or_else(|| {
            StoreError::unavailable("the next controller is elected when this one has gone")
        })?;
        self.store.elect(heir);
        Ok(())
    }

    async fn change_voters(&self, _: QuorumChange) -> Result<(), StoreError> {
        Err(StoreError::rejected("the controllers of a history are fixed"))
    }
}
