//! Runs the `MetadataStore` contract test on three controllers and one ZooKeeper server.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use metadata::contract::{StoreFixture, check_store_contract};
use metadata::{ControllerEpoch, ControllerId, MetadataStore};

use crate::controllers::{Controller, config, unique_connect_string};
use crate::server::Server;

/// The controllers of the contract test. To depose a leader, it cycles through four methods: a
/// kill, a resignation, deleting `/controller`, and a leadership transfer.
struct Ensemble {
    controllers: Vec<Controller>,
    deposed: usize,
}

impl Ensemble {
    /// The index of a controller that considers itself the leader.
    async fn leader(&self) -> usize {
        let leads = self
            .controllers
            .iter()
            .map(|it| Box::pin(it.wait_until_leader(ControllerEpoch::default())));
        futures::future::select_all(leads).await.1
    }
}

#[async_trait]
impl StoreFixture for Ensemble {
    fn stores(&self) -> Vec<(ControllerId, Arc<dyn MetadataStore>)> {
        let store = |it: &Controller| -> Arc<dyn MetadataStore> { it.store.clone() };
        self.controllers.iter().map(|it| (it.config.controller_id, store(it))).collect()
    }

    async fn depose(&mut self) {
        let leader = self.leader().await;
        self.deposed += 1;
        match self.deposed % 4 {
            0 => {
                let config = self.controllers.remove(leader).kill();
                self.controllers.push(Controller::start(config).await);
            }
            1 => self.controllers[leader].store.resign().await,
            2 => {
                let other_client = self.controllers[leader].external_client().await;
                other_client.delete("/controller", None).await.ok();
            }
            _ => {
                let successor = self.controllers[(leader + 1) % 3].config.controller_id;
                let store = &self.controllers[leader].store;
                if let Err(error) = store.transfer_leadership(Some(successor)).await {
                    println!("the leader stays: {error}");
                    store.resign().await;
                }
            }
        }
    }

    async fn restart(&mut self) {
        let mut configs = Vec::new();
        for controller in self.controllers.drain(..) {
            configs.push(controller.kill());
        }
        for config in configs {
            self.controllers.push(Controller::start(config).await);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ensemble_satisfies_the_store_contract() {
    let connect = unique_connect_string(Server::shared());
    let mut controllers = Vec::new();
    for id in [1, 2, 3] {
        controllers.push(Controller::start(config(&connect, id)).await);
    }
    let mut ensemble = Ensemble { controllers, deposed: 0 };
    let checked =
        tokio::time::timeout(Duration::from_secs(300), check_store_contract(&mut ensemble));
    checked.await.expect("within the time limit");
}
