//! The Apache Kafka cluster to compare with: three brokers, and three controllers or ZooKeepers.

use std::fs;

use admin_client::Bootstrap;
use anyhow::{Context, Result};
use async_trait::async_trait;
use local_cluster::{KafkaCluster, KafkaOptions, KafkaRelease};
use tempfile::TempDir;

use crate::cluster::{Cluster, Server, temporary_directory};

/// An Apache Kafka cluster with upstream defaults.
#[derive(Debug)]
pub struct Kafka {
    options: KafkaOptions,
    version: String,
    folder: TempDir,
    cluster: Option<KafkaCluster>,
}

impl Kafka {
    /// Locates the jars of the Kafka release.
    pub fn new(options: KafkaOptions) -> Result<Self> {
        let version = options.version()?;
        Ok(Self { options, version, folder: temporary_directory()?, cluster: None })
    }

    async fn create(&mut self, options: KafkaOptions) -> Result<()> {
        self.stop().await?;
        self.cluster =
            Some(KafkaCluster::create(&self.folder.path().join("cluster"), options).await?);
        Ok(())
    }

    fn cluster(&self) -> Result<&KafkaCluster> {
        self.cluster.as_ref().context("the Apache Kafka cluster is not initialized")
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

    async fn prepare(&mut self) -> Result<()> {
        self.create(self.options.clone()).await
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
        self.create(KafkaOptions { brokers, coordinators: 1, settings, ..self.options.clone() })
            .await?;
        self.launch().await?;
        Ok(tuned.iter().map(|(key, value)| format!("{key}={value}")).collect())
    }

    async fn launch(&mut self) -> Result<()> {
        self.cluster.as_mut().context("the Apache Kafka cluster is not initialized")?.start_all()
    }

    fn bootstrap(&self) -> Result<Bootstrap> {
        Ok(self.cluster()?.bootstrap())
    }

    fn servers(&self) -> Result<Vec<Server>> {
        let cluster = self.cluster()?;
        let server = |id: health::ServerId| {
            Ok(Server { role: id.role, pid: cluster.running_process(id)?.pid })
        };
        cluster.servers().iter().map(|it| server(it.id)).collect()
    }

    async fn pause(&mut self) -> Result<()> {
        let cluster = self.cluster()?;
        for server in cluster.servers() {
            cluster.pause(server.id).await?;
        }
        Ok(())
    }

    async fn resume(&mut self) -> Result<()> {
        let cluster = self.cluster()?;
        for server in cluster.servers() {
            cluster.resume(server.id).await?;
        }
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        // Dropping the cluster kills its processes.
        let Some(cluster) = self.cluster.take() else { return Ok(()) };
        drop(cluster);
        let folder = self.folder.path().join("cluster");
        fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))
    }
}
