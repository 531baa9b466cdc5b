//! Fuzzes the reader of Kafka's KRaft snapshots and log segments. A controller must be able to load
//! any metadata that `janus adopt` imports from them.

use metadata::adopted::{AdoptedMetadata, LogEnd};
use metadata::identity::frame;
use metadata::{ClusterImage, Command, ControllerSettings, decide};
use metadata_kraft::Replay;

use crate::batches::with_valid_checksum;
use crate::framing::{join, split};

const SNAPSHOT: &[u8] = include_bytes!(
    "../../fixtures/kraft/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint"
);
const SEGMENT: &[u8] =
    include_bytes!("../../fixtures/kraft/__cluster_metadata-0/00000000000000000000.log");

/// Returns the seed inputs. Each consists of a header part (the snapshot's batch count and end
/// offset), followed by one part per record batch.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let batches =
        |file: &[u8]| Vec::from_iter(records::batches(file).map(|it| file[it.unwrap().0].to_vec()));
    let seed = |snapshot: Vec<Vec<u8>>| {
        join(&[vec![vec![snapshot.len() as u8, 0]], snapshot, batches(SEGMENT)].concat())
    };
    vec![seed(batches(SNAPSHOT)), seed(Vec::new())]
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    Replay::default().apply_segment(0, input).ok();

    let parts = split(input);
    let [count, offset] = *parts[0].first_chunk()?;
    let batches: Vec<_> =
        parts[1..].iter().map(|it| with_valid_checksum(it)).collect::<Option<_>>()?;
    let (snapshot, segment) = batches.split_at_checked(count.into())?;
    let mut replay = match snapshot {
        [] => Replay::default(),
        _ => Replay::from_snapshot(LogEnd { epoch: 0, offset: offset.into() }, &*snapshot.concat())
            .ok()?,
    };
    replay.apply_segment(0, &*segment.concat()).ok()?;
    let kafka = replay.finish().ok()?;

    let adopted = AdoptedMetadata::new("5L6g3nShT-eMCtK--X86sw".into(), kafka.end, &kafka.image);
    assert_eq!(frame::decode::<AdoptedMetadata>(&frame::encode(&adopted)).unwrap().0, adopted);
    let image = ClusterImage::from_records(&adopted.records);
    assert_eq!(image.awaiting_log_ends().count(), kafka.image.partitions.len());
    decide(&ControllerSettings::default(), &image, &Command::Reconcile).unwrap();
    Some(())
}
