//! The part of a simulated controller process that does not depend on the kind of metadata store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use config::{Role, Setting, setting};
use controller_core::access::AccessOptions;
use controller_core::driver::Options;
use controller_core::identity::CheckpointFile;
use controller_core::node::ControllerNode;
use controller_core::quorum::CoordinationBackend;
use controller_core::switch::StoreMultiplexer;
use metadata::{Controller, ControllerSettings, Uuid};
use startup::ServerCredentials;
use tokio::net::TcpListener;

use super::{CLUSTER_ID, CONTROLLER_PORT, MetadataObserver, ProcessEnvironment, StopSignal, id_of};
use crate::kernel::address_of;

/// A controller that has bound its port but has no metadata store yet.
pub struct ControllerProcess {
    pub me: Controller,
    pub security: ServerCredentials,
    listener: TcpListener,
    node: ControllerNode,
    metadata: MetadataObserver,
}

impl ControllerProcess {
    pub async fn bind(site: &ProcessEnvironment, directory_id: Uuid) -> Self {
        let id = id_of(site.node);
        site.metadata.set_directory_id(id, directory_id);
        let address = (address_of(site.node), CONTROLLER_PORT);
        let listener = TcpListener::bind(address).await.expect("a free port");
        let me = Controller {
            id,
            incarnation: Uuid::new_v4(),
            endpoint: format!("{}:{}", address.0, address.1),
            directory_id,
        };
        let server = site.server.as_ref().expect("a controller has a configuration");
        let security =
            ServerCredentials::load(Role::Controller, server).expect("valid credentials");
        let time = |key: Setting<i32>| Duration::from_millis(server.settings.get(key) as u64);
        let options = Options {
            cluster_id: CLUSTER_ID.into(),
            me: me.clone(),
            build: site.build.clone(),
            pinned_features: BTreeMap::new(),
            access: AccessOptions::new(&server.settings),
            defaults: ControllerSettings::new(&server.settings),
            fence_on_process_death: true,
            probe_on_takeover: true,
            plans_inline: true,
            balance: None,
            leaderless_interval: Duration::from_secs(5),
            inter_broker_listener: "REPLICATION".into(),
            addresses: BTreeMap::new(),
        };
        let node = ControllerNode {
            options,
            heartbeat_interval: time(setting!("broker.heartbeat.interval.ms")),
            session_timeout: time(setting!("broker.session.timeout.ms")),
            secret: security.secret.clone(),
            tls: Default::default(),
            metrics_endpoints: Vec::new(),
            condition_monitor: Default::default(),
            checkpoint: Some(CheckpointFile::with_inline_writes(&site.folder)),
        };
        Self { me, security, listener, node, metadata: site.metadata.clone() }
    }

    /// Runs the controller on one fixed metadata store, without mode switches, until `stop`
    /// resolves.
    pub async fn run(self, quorum: Arc<dyn CoordinationBackend>, stop: StopSignal) {
        let quorum =
            self.metadata.wrap_quorum(super::succession::StoreName::Quorum(Uuid::nil()), quorum);
        let multiplexer = StoreMultiplexer::with_single_store(self.me.id, quorum);
        self.run_with_multiplexer(multiplexer, stop).await;
    }

    /// Runs the controller until `stop` resolves. `multiplexer` must wrap every metadata store that
    /// it opens with [`MetadataObserver::wrap_quorum`], so that the checker sees all commits.
    pub async fn run_with_multiplexer(self, multiplexer: StoreMultiplexer, stop: StopSignal) {
        let id = self.me.id;
        let stop = async move {
            if stop.await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        if let Err(error) = self.node.run_with_multiplexer(self.listener, multiplexer, stop).await {
            tracing::error!("controller {id} ended: {error:#}");
        }
    }
}
