//! The import of an adopted KRaft cluster's metadata.

use controller_core::identity::CheckpointFile;
use metadata::adopted::{AdoptedMetadata, FILE, LogEnd};
use metadata::features::LATEST;
use metadata::identity::frame;
use metadata::{ClusterImage, FeatureLevels, MetadataStore, Record, Topic, Uuid};
use tokio::time::timeout;

use crate::support::{CLUSTER, TestCluster, WAIT_TIMEOUT};

#[tokio::test]
async fn the_newest_copy_is_imported_whichever_controller_is_elected() {
    let mut ensemble = TestCluster::new();
    let mut controllers = Vec::new();
    for (id, epoch, offset, name) in
        [(101, 2, 40, "behind"), (102, 2, 50, "newest"), (103, 1, 60, "diverged")]
    {
        let topic = Topic { name: name.into(), id: Uuid::new_v4(), partitions: 0 };
        let image = ClusterImage::from_records(&[
            Record::FeatureLevels(FeatureLevels::at(LATEST)),
            Record::Topic(topic),
        ]);
        let adopted = AdoptedMetadata::new(CLUSTER.into(), LogEnd { epoch, offset }, &image);
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(FILE), frame::encode(&adopted)).unwrap();
        ensemble.checkpoint = Some(CheckpointFile::with_inline_writes(directory.path()));
        controllers.push((ensemble.start_controller(id).await, directory));
    }
    ensemble.elect(&controllers[0].0);
    let mut leadership = ensemble.store.leadership();
    let transferred = timeout(WAIT_TIMEOUT, leadership.wait_for(|it| it.leader == Some(102)));
    drop(transferred.await.unwrap().unwrap());
    let mut broker = controllers[1].0.new_broker(1).await;
    broker.register_and_unfence().await;
    assert_eq!(Vec::from_iter(broker.image.topics.keys().map(|it| &**it)), ["newest"]);
}
