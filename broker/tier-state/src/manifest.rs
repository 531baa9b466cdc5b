//! The list of a tier's objects. It also names the partition, so that a bucket can be restored without
//! its cluster.
//!
//! Every upload writes a whole new manifest. To bound that, the oldest objects of a long list move to
//! pages, which never change.

use metadata::{LastBatch, ManifestId, ManifestSummary, OldestObject, Uuid};
use records::NO_TIMESTAMP;
use serde::{Deserialize, Serialize};

use crate::frame::{self, FormatError, Magic, ensure};

/// The largest manifest or page that is read. It can list more than a petabyte.
pub const MANIFEST_BYTES_MAX: u64 = 16 << 20;

const MANIFEST: Magic = *b"JTM";
const PAGE: Magic = *b"JTP";
/// A manifest lists at most this many objects outside pages.
const OBJECTS_MAX: usize = 1000;
const PAGE_OBJECTS: usize = OBJECTS_MAX / 2;
/// No offset is higher, so that sums of offsets do not overflow.
const OFFSET_MAX: i64 = i64::MAX - (1 << 32);
/// More than any object has: a full one, or a single batch of the largest size.
const OBJECT_BYTES_MAX: u64 = 1 << 32;
/// Bounds what is allocated for the footer that a manifest names.
const FOOTER_BYTES_MAX: u32 = 128 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub tier: Uuid,
    pub id: ManifestId,
    pub topic: String,
    pub topic_id: Uuid,
    pub partition: i32,
    /// How many partitions the topic has.
    pub partitions: i32,
    /// It may be inside the first span.
    pub start_offset: i64,
    pub end_offset: i64,
    pub last_batch: Option<LastBatch>,
    /// The time of the last upload, or else of the tier's creation.
    pub uploaded_ms: i64,
    /// In offset order, each starting where the previous one ends. Pages come first.
    pub spans: Vec<Span>,
}

/// A range of a tier's offsets, and where its records are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub start_offset: i64,
    pub end_offset: i64,
    /// The size of the batches.
    pub size_bytes: u64,
    /// The largest timestamp of a record, or -1.
    pub max_timestamp: i64,
    pub written_ms: i64,
    pub contents: Contents,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Contents {
    /// The footer follows the batches.
    Object {
        nonce: u32,
        footer_bytes: u32,
    },
    /// No replica could supply these offsets.
    Gap,
    Page {
        nonce: u32,
    },
}

/// The objects and gaps of a span that is [`Contents::Page`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub tier: Uuid,
    pub spans: Vec<Span>,
}

impl Span {
    /// The time from which the span's age counts.
    pub fn newest_ms(&self) -> i64 {
        if self.max_timestamp >= 0 { self.max_timestamp } else { self.written_ms }
    }

    fn is_page(&self) -> bool {
        matches!(self.contents, Contents::Page { .. })
    }

    /// The span of a page that lists `spans`.
    fn covering(spans: &[Self], contents: Contents) -> Option<Self> {
        Some(Self {
            start_offset: spans.first()?.start_offset,
            size_bytes: size_bytes(spans),
            max_timestamp: max_timestamp(spans),
            contents,
            ..*spans.last()?
        })
    }

    /// The spans from the one that has `offset`, or else follows it.
    pub fn from(spans: &[Self], offset: i64) -> &[Self] {
        &spans[spans.partition_point(|it| it.end_offset <= offset)..]
    }
}

fn size_bytes(spans: &[Span]) -> u64 {
    spans.iter().map(|it| it.size_bytes).fold(0, u64::saturating_add)
}

fn max_timestamp(spans: &[Span]) -> i64 {
    spans.iter().map(|it| it.max_timestamp).fold(NO_TIMESTAMP, i64::max)
}

fn check_spans(spans: &[Span]) -> Result<(), FormatError> {
    let is_plausible = |it: &Span| {
        let has_size = match it.contents {
            Contents::Object { footer_bytes, .. } => {
                it.size_bytes <= OBJECT_BYTES_MAX && (1..=FOOTER_BYTES_MAX).contains(&footer_bytes)
            }
            Contents::Gap | Contents::Page { .. } => true,
        };
        has_size && (0..it.end_offset).contains(&it.start_offset) && it.end_offset <= OFFSET_MAX
    };
    ensure(spans.iter().all(is_plausible), "an object has an impossible size or offset")?;
    let are_contiguous = spans.is_sorted_by(|a, b| a.end_offset == b.start_offset);
    ensure(are_contiguous, "the objects overlap, or leave out offsets")
}

impl Manifest {
    /// A manifest without objects, at `offset`. The caller sets its id and names its partition.
    pub fn empty(tier: Uuid, offset: i64, now_ms: i64) -> Self {
        Self {
            tier,
            id: ManifestId::default(),
            topic: String::new(),
            topic_id: Uuid::nil(),
            partition: 0,
            partitions: 0,
            start_offset: offset,
            end_offset: offset,
            last_batch: None,
            uploaded_ms: now_ms,
            spans: Vec::new(),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        frame::encode(MANIFEST, self)
    }

    /// Decodes the manifest `id` of `tier`.
    pub fn decode(bytes: &[u8], tier: Uuid, id: ManifestId) -> Result<Self, FormatError> {
        let it: Self = frame::decode(MANIFEST, bytes)?;
        ensure((it.tier, it.id) == (tier, id), "it belongs to another key")?;
        ensure((0..it.partitions).contains(&it.partition), "its partition does not exist")?;
        check_spans(&it.spans)?;
        let has_its_offsets = match it.spans.first().zip(it.spans.last()) {
            Some((first, last)) => {
                (first.start_offset..first.end_offset).contains(&it.start_offset)
                    && last.end_offset == it.end_offset
            }
            None => it.start_offset == it.end_offset && (0..=OFFSET_MAX).contains(&it.end_offset),
        };
        ensure(has_its_offsets, "its offsets are not those of its objects")?;
        Ok(it)
    }

    pub fn size_bytes(&self) -> u64 {
        size_bytes(&self.spans)
    }

    /// Deletes the offsets below `offset`, which may be beyond the end.
    pub fn delete_below(&mut self, offset: i64) {
        self.start_offset = self.start_offset.max(offset);
        self.end_offset = self.end_offset.max(offset);
        self.spans.retain(|it| it.end_offset > offset);
        self.last_batch = self.last_batch.filter(|_| !self.spans.is_empty());
    }

    /// Appends an object that starts at the end offset.
    pub fn push_object(&mut self, object: Span, last_batch: LastBatch) {
        assert_eq!(object.start_offset, self.end_offset);
        (self.end_offset, self.uploaded_ms) = (object.end_offset, object.written_ms);
        self.last_batch = Some(last_batch);
        self.spans.push(object);
    }

    /// Records that the offsets up to `end_offset` are lost. The gap expires with the object before it.
    pub fn push_gap(&mut self, end_offset: i64, now_ms: i64) {
        if end_offset > self.end_offset {
            self.spans.push(Span {
                start_offset: self.end_offset,
                end_offset,
                size_bytes: 0,
                max_timestamp: NO_TIMESTAMP,
                written_ms: self.spans.last().map_or(now_ms, Span::newest_ms),
                contents: Contents::Gap,
            });
            (self.end_offset, self.last_batch) = (end_offset, None);
        }
    }

    /// Moves the oldest objects to a page if there are too many. Returns its span and its contents.
    pub fn split_off_page(&mut self, nonce: u32) -> Option<(Span, Page)> {
        let first = self.spans.iter().take_while(|it| it.is_page()).count();
        if self.spans.len() - first <= OBJECTS_MAX {
            return None;
        }
        let span = Span::covering(&self.spans[first..][..PAGE_OBJECTS], Contents::Page { nonce })?;
        let spans = self.spans.splice(first..first + PAGE_OBJECTS, [span]).collect();
        Some((span, Page { tier: self.tier, spans }))
    }

    /// Stops counting the deleted objects of the first page, and returns the summary for the
    /// metadata. `first` are the objects of the first span: those of its page, or else itself.
    pub fn summarize(&mut self, first: &[Span]) -> ManifestSummary {
        let kept = Span::from(first, self.start_offset);
        if let Some(span) = self.spans.first_mut() {
            *span = Span::covering(kept, span.contents).unwrap_or(*span);
        }
        let oldest =
            |it: &Span| OldestObject { newest_ms: it.newest_ms(), size_bytes: it.size_bytes };
        ManifestSummary {
            id: self.id,
            start_offset: self.start_offset,
            end_offset: self.end_offset,
            size_bytes: self.size_bytes(),
            max_timestamp: max_timestamp(&self.spans),
            uploaded_ms: self.uploaded_ms,
            oldest: kept.first().map(oldest),
            last_batch: self.last_batch,
        }
    }
}

impl Page {
    pub fn encode(&self) -> Vec<u8> {
        frame::encode(PAGE, self)
    }

    /// Decodes the page that `span` of `tier` names.
    pub fn decode(bytes: &[u8], tier: Uuid, span: &Span) -> Result<Self, FormatError> {
        let it: Self = frame::decode(PAGE, bytes)?;
        check_spans(&it.spans)?;
        ensure(!it.spans.iter().any(Span::is_page), "it names another page")?;
        let has_its_offsets = it.spans.first().zip(it.spans.last()).is_some_and(|(first, last)| {
            first.start_offset <= span.start_offset && last.end_offset == span.end_offset
        });
        ensure(it.tier == tier && has_its_offsets, "it belongs to another key")?;
        Ok(it)
    }
}
