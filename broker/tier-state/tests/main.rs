//! Tests the formats and the decisions.

use bytes::Bytes;
use metadata::{BucketTokens, LastBatch, ManifestId, Tier, TierState, Uuid};
use records::BatchBuilder;

use tier_state::*;

const TIER: Uuid = Uuid::from_u128(1);
const ID: ManifestId = ManifestId { leader_epoch: 2, sequence: 3, nonce: 4 };

/// A batch of two records, whose timestamps are their offsets.
fn batch(offset: i64) -> Bytes {
    let mut batch = BatchBuilder::new(offset);
    batch.partition_leader_epoch = 2;
    (offset..offset + 2).for_each(|it| batch.push_next(it, None, Some(b"record")));
    batch.build().unwrap()
}

fn object(start_offset: i64, batches: i64) -> (Bytes, Span, LastBatch) {
    let mut object = ObjectBuilder::new(TIER, start_offset, 4096, 0);
    (0..batches).for_each(|it| object.push(&batch(start_offset + 2 * it), i64::MAX));
    object.add_aborts([(0, 3), (5, 90), (70, 80)].map(|(first_offset, last_offset)| Abort {
        last_offset,
        first_offset,
        producer_id: 7,
    }));
    object.finish(5, 6).unwrap()
}

fn manifest(objects: i64) -> Manifest {
    let mut manifest = Manifest {
        id: ID,
        topic: "t".into(),
        topic_id: Uuid::from_u128(2),
        partition: 1,
        partitions: 2,
        ..Manifest::empty(TIER, 0, 0)
    };
    for _ in 0..objects {
        let (_, span, last_batch) = object(manifest.end_offset, 1);
        manifest.push_object(span, last_batch);
    }
    manifest
}

fn read(bytes: &[u8], span: &Span) -> Result<Footer, FormatError> {
    let footer = Footer::decode(&bytes[span.size_bytes as usize..], TIER, span)?;
    for index in 0..footer.blocks.len() {
        let positions = footer.positions(index);
        footer.check(index, &bytes[positions.start as usize..positions.end as usize])?;
    }
    Ok(footer)
}

fn with_each_bit_flipped(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..bytes.len() * 8).map(|bit| {
        let mut bytes = bytes.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    })
}

#[test]
fn an_object_lists_the_aborted_transactions_that_overlap_it() {
    let (bytes, span, _) = object(4, 3);
    let footer = read(&bytes, &span).unwrap();
    assert_eq!((span.start_offset, span.end_offset, span.max_timestamp), (4, 10, 9));
    assert_eq!(Vec::from_iter(footer.aborts.iter().map(|it| it.last_offset)), [90]);
    assert_eq!(footer.aborts_in(4..5).count(), 0);
}

#[test]
fn an_object_ends_at_the_limit_or_when_it_is_full() {
    let batches = Vec::from_iter((0..100).flat_map(|it| batch(2 * it)));
    let fill = |bytes_max, limit_offset| {
        let mut object = ObjectBuilder::new(TIER, 1, bytes_max, 0);
        object.push(&batches, limit_offset);
        (object.end_offset(), object.is_full())
    };
    assert_eq!(fill(1 << 20, 6), (6, false));
    assert_eq!(fill(batch(0).len() * 5 / 2, 200), (4, true));
    assert_eq!(fill(1, 200), (2, true));
}

#[test]
fn every_flipped_bit_is_detected() {
    let (bytes, span, _) = object(4, 3);
    assert!(with_each_bit_flipped(&bytes).all(|it| read(&it, &span).is_err()));
    let bytes = manifest(2).encode();
    assert!(with_each_bit_flipped(&bytes).all(|it| Manifest::decode(&it, TIER, ID).is_err()));
}

#[test]
fn a_key_with_the_contents_of_another_is_rejected() {
    assert!(read(&object(4, 3).0, &object(10, 3).1).is_err());
    let bytes = manifest(2).encode();
    assert!(Manifest::decode(&bytes, Uuid::from_u128(9), ID).is_err());
    assert!(Manifest::decode(&bytes, TIER, ManifestId { sequence: 9, ..ID }).is_err());
}

#[test]
fn a_newer_format_is_not_reported_as_corrupt() {
    let mut bytes = manifest(1).encode();
    let version = bytes.len() - 4;
    bytes[version] += 1;
    assert_eq!(Manifest::decode(&bytes, TIER, ID), Err(FormatError::Newer(2)));
}

#[test]
fn golden_bytes() {
    let mut manifest = manifest(1);
    manifest.push_gap(9, 10);
    let page = Page { tier: TIER, spans: manifest.spans.clone() };
    manifest.spans[0].contents = Contents::Page { nonce: 11 };
    let owner = Owner { cluster_id: "c".into(), token: TIER, lease_ms: 12 };
    let contents = [
        (keys::object(TIER, 8, 5), object(4, 2).0.to_vec()),
        (keys::manifest(TIER, ID), manifest.encode()),
        (keys::page(TIER, 9, 11), page.encode()),
        (keys::OWNER.into(), owner.encode()),
    ];
    let line = |(key, bytes): (String, Vec<u8>)| {
        format!("{key} {}\n", String::from_iter(bytes.iter().map(|it| format!("{it:02x}"))))
    };
    let (path, text) = ("tests/format-1.golden", contents.map(line).concat());
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(path).unwrap());
}

#[test]
fn only_exact_keys_are_recognized() {
    let (object, manifest) = (keys::object(TIER, 8, 5), keys::manifest(TIER, ID));
    assert_eq!(
        (keys::end_offset_of(&object), keys::manifest_id_of(&manifest)),
        (Some(8), Some(ID))
    );
    for key in
        [format!("{object}.bak"), format!("copy/{object}"), object.replace("/0000", "/"), manifest]
    {
        assert_eq!(keys::end_offset_of(&key), None, "{key}");
    }
}

#[test]
fn a_page_takes_the_oldest_objects_and_counts_only_those_that_remain() {
    assert!(manifest(1000).split_off_page(1).is_none());
    let mut manifest = manifest(1001);
    let object_bytes = manifest.spans[0].size_bytes;
    let (span, page) = manifest.split_off_page(1).unwrap();
    assert_eq!(Page::decode(&page.encode(), TIER, &span).as_ref(), Ok(&page));
    manifest.delete_below(21);
    let summary = manifest.summarize(&page.spans);
    assert_eq!((summary.size_bytes, summary.oldest.unwrap().newest_ms), (991 * object_bytes, 21));
    assert_eq!(Manifest::decode(&manifest.encode(), TIER, ID), Ok(manifest));
}

#[test]
fn the_leader_uploads_and_expires_only_what_is_due() {
    let mut manifest = manifest(2);
    let (first, size_bytes) = (manifest.spans[0], manifest.size_bytes());
    let manifest = Some(manifest.summarize(&[first]));
    let tier = Tier {
        state: TierState::Active,
        end_offset: 4,
        manifest,
        ..Tier::unverified((TIER, 0), TIER)
    };
    let policy = Policy {
        uploads: true,
        retention_ms: -1,
        retention_bytes: -1,
        object_bytes: 100,
        upload_interval_ms: 1000,
    };
    let log = LeaderLog {
        upload_limit: 9,
        pending_bytes: 99,
        untiered_bytes: 99,
        unclean_epoch: -1,
        ..Default::default()
    };
    let action =
        |log, policy, now_ms, trusted_ms| next(Some(&tier), &log, &policy, now_ms, trusted_ms);
    let all = Action::Update(Some(Upload::All));

    assert_eq!(next(None, &log, &policy, 6, 6), Action::Create);
    assert_eq!(action(log, policy, 6, 6), Action::Wait);
    assert_eq!(
        action(LeaderLog { pending_bytes: 100, ..log }, policy, 6, 6),
        Action::Update(Some(Upload::FullObjects))
    );
    assert_eq!(action(LeaderLog { released_offset: 5, ..log }, policy, 6, 6), all);
    assert_eq!(action(log, policy, 1006, 6), all);
    assert_eq!(action(log, Policy { uploads: false, ..policy }, 1006, 6), Action::Wait);

    let by_time = Policy { retention_ms: 50, ..policy };
    assert_eq!(action(log, by_time, 900, 51), Action::Wait, "the leader's clock is ahead");
    assert_eq!(action(log, by_time, 900, 52), Action::Update(None));
    let rest = (size_bytes - first.size_bytes + log.untiered_bytes) as i64;
    assert_eq!(action(log, Policy { retention_bytes: rest + 1, ..policy }, 6, 6), Action::Wait);
    assert_eq!(action(log, Policy { retention_bytes: rest, ..policy }, 6, 6), Action::Update(None));
}

#[test]
fn a_log_continues_a_tier_only_with_its_last_batch_or_after_it() {
    let (_, header) = records::batches(&batch(8)).next().unwrap().unwrap();
    let last = Some(object(8, 1).2);
    let log = LocalLog { start_offset: 0, end_offset: 12, epoch: Some(2), batch: Some(header) };
    let forked = Some(records::BatchHeader { crc: !header.crc, ..header });
    for (log, expected) in [
        (log, Continuity::Continues),
        (LocalLog { start_offset: 10, epoch: None, batch: None, ..log }, Continuity::Continues),
        (LocalLog { end_offset: 9, ..log }, Continuity::EndsEarly),
        (LocalLog { epoch: Some(1), ..log }, Continuity::Differs),
        (LocalLog { batch: forked, ..log }, Continuity::Differs),
    ] {
        assert_eq!(continuity(10, last, &log), expected, "{log:?}");
    }
}

#[test]
fn a_missing_token_is_foreign_once_the_cluster_has_a_tier() {
    let [token, previous, other] = [1, 2, 3].map(Uuid::from_u128);
    let tokens = BucketTokens { token, previous: Some(previous) };
    let found = [Some(token), Some(previous), Some(other), None]
        .map(|it| standing(Some(&tokens), it, true));
    assert_eq!(found, [Standing::Current, Standing::Behind, Standing::Foreign, Standing::Foreign]);
    assert_eq!(standing(None, None, false), Standing::Vacant);
    assert_eq!(standing(None, Some(other), false), Standing::Foreign);
}
