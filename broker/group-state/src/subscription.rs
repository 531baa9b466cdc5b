//! Parses the subscribed topics, the only part of the member metadata that a classic group reads.
//! Offsets of a topic that a consumer of the group subscribes to do not expire.

use std::collections::BTreeSet;

use crate::Name;
use crate::group::ClassicGroup;
use crate::member::Member;

/// The subscribed topics of all members; `None` if they cannot be determined (KIP-211).
pub(crate) fn topics(group: &ClassicGroup) -> Option<BTreeSet<Name>> {
    if !group.has_consumer_protocol_type() {
        return None;
    }
    if group.members.is_empty() {
        return Some(BTreeSet::new());
    }
    let protocol_name = group.protocol_name.as_ref()?;
    let mut topics = BTreeSet::new();
    for member in group.members.values() {
        topics.extend(parse_subscribed_topics(&member.metadata(protocol_name))?);
    }
    Some(topics)
}

/// Whether two consumers subscribe to different topics. The rest of their metadata is ignored,
/// because it changes with every restart.
pub(crate) fn topics_differ(group: &ClassicGroup, old: &Member, new: &Member) -> bool {
    let protocol_name = group.protocol_name.as_deref().unwrap_or_default();
    let topics = |member: &Member| {
        parse_subscribed_topics(&member.metadata(protocol_name)).map(BTreeSet::from_iter)
    };
    group.has_consumer_protocol_type() && topics(old) != topics(new)
}

/// Parses the start of a `ConsumerProtocolSubscription`. All versions begin with the version number
/// and the topics; the remaining fields are ignored.
fn parse_subscribed_topics(metadata: &[u8]) -> Option<Vec<Name>> {
    let (version, rest) = metadata.split_first_chunk()?;
    if i16::from_be_bytes(*version) < 0 {
        return None;
    }
    let (count, mut rest) = rest.split_first_chunk()?;
    let mut topics = Vec::new();
    for _ in 0..i32::from_be_bytes(*count) {
        let (length, after) = rest.split_first_chunk()?;
        let length = usize::try_from(i16::from_be_bytes(*length)).ok()?;
        let (topic, after) = after.split_at_checked(length)?;
        topics.push(Name::from(std::str::from_utf8(topic).ok()?));
        rest = after;
    }
    Some(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_read_from_any_version() {
        let metadata = b"\x00\x09\x00\x00\x00\x02\x00\x01a\x00\x02bc and what later versions add";
        assert_eq!(
            parse_subscribed_topics(metadata),
            Some(vec![Name::from("a"), Name::from("bc")])
        );
    }

    #[test]
    fn malformed_subscriptions_are_rejected() {
        for metadata in [
            &b""[..],
            b"\x00",
            b"\xff\xff\x00\x00\x00\x00",
            b"\x00\x00\x00\x00\x00\x02\x00\x01a",
            b"\x00\x00\x7f\xff\xff\xff",
            b"\x00\x00\x00\x00\x00\x01\x00\x09a",
            b"\x00\x00\x00\x00\x00\x01\xff\xffa",
            b"\x00\x00\x00\x00\x00\x01\x00\x01\xff",
        ] {
            assert_eq!(parse_subscribed_topics(metadata), None, "{metadata:?}");
        }
    }
}
