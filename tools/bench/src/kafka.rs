//! The Apache Kafka cluster to compare with: three brokers, and three controllers or ZooKeepers.

use std::sync::Arc;

use anyhow::{Context, Result};
use async_trait::async_trait;
use lab::system::{ApacheKafka, SystemUnderTest};
use local_cluster::{KafkaOptions, KafkaRelease};

use crate::cluster::Cluster;

/// An Apache Kafka cluster with upstream defaults.
#[derive(Debug)]
pub struct Kafka {
    options: KafkaOptions,
    version: String,
    cluster: Option<Arc<ApacheKafka>>,
}

impl Kafka {
    /// Locates the jars of the Kafka release.
    pub fn new(options: KafkaOptions) -> Result<Self> {
        let version = options.installed_version()?;
        Ok(Self { options, version, cluster: None })
    }

    async fn recreate_cluster(&mut self, options: KafkaOptions) -> Result<()> {
        self.kill_and_delete_data().await?;
        self.cluster.insert(Arc::new(ApacheKafka::with_options(options)?)).format().await
    }
}

#[async_trait]
impl Cluster for Kafka {
    fn name(&self) -> String {
        let version = &self.version;
        match self.options.release {
            KafkaRelease::Kafka43 | KafkaRelease::Kafka44 => format!("Apache Kafka {version}"),
            KafkaRelease::Kafka39 => format!("Apache Kafka {version} (ZooKeeper)"),
        }
    }

    fn settings(&self) -> Vec<String> {
        self.options.settings.iter().map(|(key, value)| format!("{key}={value}")).collect()
    }

    async fn create_empty(&mut self) -> Result<()> {
        self.recreate_cluster(self.options.clone()).await
    }

    async fn launch_tuned(&mut self, brokers: i32, cores: usize) -> Result<Vec<String>> {
        let threads = cores.div_ceil(brokers as usize) as i64;
        // More threads than cores only add context switches. A socket buffer size of -1 enables TCP
        // autotuning.
        let tuned = [
            ("num.network.threads", threads),
            ("num.io.threads", threads),
            ("socket.send.buffer.bytes", -1),
            ("socket.receive.buffer.bytes", -1),
            ("replica.socket.receive.buffer.bytes", -1),
            // Delete segments promptly, or the kernel would flush them during later measurements.
            ("log.segment.delete.delay.ms", 1000),
        ];
        let mut tuned = Vec::from(tuned.map(|(key, value)| (key.to_owned(), value.to_string())));
        tuned.retain(|(key, _)| self.options.settings.iter().all(|it| it.0 != *key));
        let settings = [&tuned[..], &self.options.settings].concat();
        self.recreate_cluster(KafkaOptions {
            brokers,
            coordinators: 1,
            settings,
            ..self.options.clone()
        })
        .await?;
        self.launch().await?;
        Ok(tuned.iter().map(|(key, value)| format!("{key}={value}")).collect())
    }

    async fn launch(&mut self) -> Result<()> {
        let system = self.system()?;
        for id in system.server_ids() {
            system.start_server(id).await?;
        }
        Ok(())
    }

    fn system(&self) -> Result<Arc<dyn SystemUnderTest>> {
        Ok(self.cluster.clone().context("the Apache Kafka cluster is not initialized")?)
    }

    async fn kill_and_delete_data(&mut self) -> Result<()> {
        match self.cluster.take() {
            Some(cluster) => cluster.tear_down().await,
            None => Ok(()),
        }
    }
}
