//! Fuzzes what a broker reads from a bucket: a manifest, a page, and an object with its footer.
//!
//! An input has those four parts. Their trailers are added here, so that mutations pass the CRC.

use metadata::{ManifestId, Uuid};
use records::{BatchBuilder, crc32c};
use tier_state::{Abort, Footer, Manifest, ObjectBuilder, Owner, Page, Span, keys};

use crate::framing::{join, split};

const TIER: Uuid = Uuid::from_u128(1);
const TRAILER_BYTES: usize = 12;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut object = ObjectBuilder::new(TIER, 0, 4096, 0);
    for offset in 0..3 {
        let mut batch = BatchBuilder::new(offset);
        batch.push_next(offset, None, Some(b"record"));
        object.push(&batch.build().unwrap(), i64::MAX);
    }
    object.add_aborts([Abort { last_offset: 5, first_offset: 1, producer_id: 2 }]);
    let (object, span, last_batch) = object.finish(1, 2).unwrap();
    let manifest = Manifest {
        topic: "t".into(),
        topic_id: TIER,
        partitions: 1,
        end_offset: span.end_offset,
        last_batch: Some(last_batch),
        spans: vec![span],
        ..Manifest::empty(TIER, 0, 3)
    };
    let (batches, footer) = object.split_at(span.size_bytes as usize);
    let body = |framed: &[u8]| framed[..framed.len() - TRAILER_BYTES].to_vec();
    let page = Page { tier: TIER, spans: vec![span] };
    vec![join(&[body(&manifest.encode()), body(&page.encode()), body(footer), batches.to_vec()])]
}

fn with_trailer(body: &[u8], magic: &[u8]) -> Vec<u8> {
    [body, &(body.len() as u32).to_be_bytes(), &crc32c(body).to_be_bytes(), &[1], magic].concat()
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    Owner::decode(input);
    Manifest::decode(input, TIER, ManifestId::default()).ok();
    let key = String::from_utf8_lossy(input);
    let _ = (keys::end_offset_of(&key), keys::manifest_id_of(&key));

    let [manifest, page, footer, batches] = &split(input)[..] else { return None };
    let mut manifest =
        Manifest::decode(&with_trailer(manifest, b"JTM"), TIER, ManifestId::default()).ok()?;
    let (span, start_offset) = (*manifest.spans.first()?, manifest.start_offset);
    let page = Page::decode(&with_trailer(page, b"JTP"), TIER, &span).ok()?;
    assert!(!Span::from(&page.spans, start_offset).is_empty());
    manifest.summarize(&page.spans);

    let footer = Footer::decode(&with_trailer(footer, b"JTO"), TIER, &span).ok()?;
    assert!(footer.block_of(start_offset) < footer.blocks.len());
    footer.aborts_in(start_offset..span.end_offset).count();
    (0..footer.blocks.len()).try_for_each(|index| {
        let positions = footer.positions(index);
        footer.check(index, batches.get(positions.start as usize..positions.end as usize)?).ok()
    })
}
