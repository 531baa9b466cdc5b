//! The text form of the types in `applications`.
//!
//! ```text
//! transact p version 2 to x/0,x/1 count 10 hold 200 timeout 2000 input i/0 abandon
//! poll x/0 stay 3000 committed rack 2
//! subscribe k to c as regex stay 3000
//! dequeue s from q stay 3000 hold 100 records 20 earliest committed letters
//! delay-connections 1 of EndTxn requests on broker-2
//! ```

use std::fmt::{self, Display, Formatter};

use super::text::LineParser;
use super::{
    DelayedConnections, GroupMemberSpec, MemberKind, Partition, PollingConsumer, ShareConsumer,
    TransactionalProducer,
};

impl Display for TransactionalProducer {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { id, version, to, count, hold_ms, timeout_ms, input, abandons } = self;
        let to = to.iter().map(Partition::to_string).collect::<Vec<_>>().join(",");
        write!(f, "transact {id} version {version} to {to} count {count}")?;
        write!(f, " hold {hold_ms} timeout {timeout_ms}")?;
        input.iter().try_for_each(|input| write!(f, " input {input}"))?;
        f.write_str(if *abandons { " abandon" } else { "" })
    }
}

impl Display for PollingConsumer {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let isolation = if self.read_committed { " committed" } else { "" };
        write!(f, "poll {} stay {}{isolation}", self.from, self.stay_ms)?;
        self.rack.iter().try_for_each(|rack| write!(f, " rack {rack}"))
    }
}

impl Display for GroupMemberSpec {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { group, topic, kind, stay_ms } = self;
        let (_, kind) = MemberKind::NAMES[*kind as usize];
        write!(f, "subscribe {group} to {topic} as {kind} stay {stay_ms}")
    }
}

impl Display for ShareConsumer {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { group, topic, stay_ms, hold_ms, max_records, .. } = self;
        write!(
            f,
            "dequeue {group} from {topic} stay {stay_ms} hold {hold_ms} records {max_records}"
        )?;
        let flags = [
            (self.from_earliest, " earliest"),
            (self.read_committed, " committed"),
            (self.has_dead_letters, " letters"),
        ];
        flags.into_iter().filter(|it| it.0).try_for_each(|it| f.write_str(it.1))
    }
}

impl Display for DelayedConnections {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let direction = if self.responses { "responses" } else { "requests" };
        write!(f, "delay-connections {} of {:?} {direction}", self.count, self.api)?;
        self.on.iter().try_for_each(|on| write!(f, " on {on}"))
    }
}

impl LineParser<'_> {
    pub(super) fn transactional_producer(&mut self) -> Result<TransactionalProducer, String> {
        let (id, version) = (self.read()?, self.read_after_keyword("version")?);
        let list: String = self.read_after_keyword("to")?;
        let to = list.split(',').map(str::parse).collect::<Result<_, ()>>();
        Ok(TransactionalProducer {
            id,
            version,
            to: to.map_err(|()| format!("invalid partition list {list}"))?,
            count: self.read_after_keyword("count")?,
            hold_ms: self.read_after_keyword("hold")?,
            timeout_ms: self.read_after_keyword("timeout")?,
            input: self.consume_keyword("input").then(|| self.read()).transpose()?,
            abandons: self.consume_keyword("abandon"),
        })
    }

    pub(super) fn consumer(&mut self) -> Result<PollingConsumer, String> {
        Ok(PollingConsumer {
            from: self.read()?,
            stay_ms: self.read_after_keyword("stay")?,
            read_committed: self.consume_keyword("committed"),
            rack: self.consume_keyword("rack").then(|| self.read()).transpose()?,
        })
    }

    pub(super) fn member(&mut self) -> Result<GroupMemberSpec, String> {
        let (group, topic, name) = (
            self.read()?,
            self.read_after_keyword("to")?,
            self.read_after_keyword::<String>("as")?,
        );
        let kind = MemberKind::NAMES.into_iter().find(|it| it.1 == name);
        let (kind, _) = kind.ok_or_else(|| format!("unknown member type {name}"))?;
        Ok(GroupMemberSpec { group, topic, kind, stay_ms: self.read_after_keyword("stay")? })
    }

    pub(super) fn share_consumer(&mut self) -> Result<ShareConsumer, String> {
        Ok(ShareConsumer {
            group: self.read()?,
            topic: self.read_after_keyword("from")?,
            stay_ms: self.read_after_keyword("stay")?,
            hold_ms: self.read_after_keyword("hold")?,
            max_records: self.read_after_keyword("records")?,
            from_earliest: self.consume_keyword("earliest"),
            read_committed: self.consume_keyword("committed"),
            has_dead_letters: self.consume_keyword("letters"),
        })
    }

    pub(super) fn delayed_connections(&mut self) -> Result<DelayedConnections, String> {
        let (count, name) = (self.read()?, self.read_after_keyword::<String>("of")?);
        let mut apis = kafka::SERVED.iter().map(|it| it.key).chain([kafka::ApiKey::JanusMirror]);
        let api = apis.find(|it| format!("{it:?}") == name);
        let api = api.ok_or_else(|| format!("unknown API {name}"))?;
        let responses = self.consume_keyword("responses");
        if !responses {
            self.expect("requests")?;
        }
        let on = self.consume_keyword("on").then(|| self.read()).transpose()?;
        Ok(DelayedConnections { count, api, responses, on })
    }
}
