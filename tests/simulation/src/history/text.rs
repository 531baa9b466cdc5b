//! The text format of histories: one item per line, meant to be read and edited.
//!
//! ```text
//! # The end goes back when a leader dies.
//! fails with offsets until ListOffsets waits for the high watermark of the epoch
//! seed 7
//! controllers 1
//! set log.cleaner.backoff.ms 1000
//! file broker-2 set log.retention.ms -1
//! topic t partitions 1 replicas 1,2,3 set segment.ms 1000
//! client idempotent
//!   produce t/0 records 1 bytes 100 times 50 pause 10
//! fault at 300 lasts 500 kill broker-1
//! ```

use std::fmt::{self, Display, Formatter};
use std::str::{FromStr, SplitWhitespace};

use super::{
    AffectedDisks, ClientOperation, ClientScript, DiskContents, ExpectedResult, FaultKind,
    FileDamage, History, LateBroker, LinkFault, Machine, MachineRole, OperatorFault, Partition,
    ProducerKind, RepeatedOperation, ScheduledFault, Setting, Topic,
};

const DEFAULT_BROKERS: usize = 3;

impl Display for History {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.comment.iter().try_for_each(|line| writeln!(f, "# {line}"))?;
        if let Some(expectation) = &self.expectation {
            writeln!(f, "{expectation}")?;
        }
        writeln!(f, "seed {}\ncontrollers {}", self.seed, self.controllers)?;
        if self.brokers != DEFAULT_BROKERS {
            writeln!(f, "brokers {}", self.brokers)?;
        }
        if self.two_directories {
            writeln!(f, "two-directories")?;
        }
        if self.overlap {
            writeln!(f, "overlap")?;
        }
        if self.tears_writes {
            writeln!(f, "tears-writes")?;
        }
        if self.has_previous_level {
            writeln!(f, "level previous")?;
        }
        if self.has_defaults {
            writeln!(f, "defaults")?;
        }
        for LateBroker { number, until_ms } in &self.late_brokers {
            writeln!(f, "late {} until {until_ms}", Machine::Broker(*number))?;
        }
        self.settings.iter().try_for_each(|setting| writeln!(f, "{setting}"))?;
        for (number, setting) in &self.broker_settings {
            writeln!(f, "file {} {setting}", Machine::Broker(*number))?;
        }
        for topic in &self.topics {
            write!(f, "topic {} partitions {}", topic.name, topic.partitions)?;
            if !topic.replicas.is_empty() {
                f.write_str(" replicas ")?;
                write_list(f, &topic.replicas)?;
            }
            topic.settings.iter().try_for_each(|setting| write!(f, " {setting}"))?;
            writeln!(f)?;
        }
        self.mirror.iter().try_for_each(|mirror| writeln!(f, "{mirror}"))?;
        for client in &self.clients {
            let producer = match client.producer {
                ProducerKind::Idempotent => "idempotent",
                ProducerKind::Once => "once",
                ProducerKind::Hasty => "hasty",
            };
            writeln!(f, "client {producer}")?;
            client.steps.iter().try_for_each(|step| writeln!(f, "  {step}"))?;
        }
        for ScheduledFault { at_ms, lasts_ms, what } in &self.faults {
            writeln!(f, "fault at {at_ms} lasts {lasts_ms} {what}")?;
        }
        Ok(())
    }
}

fn write_list(f: &mut Formatter<'_>, numbers: &[i32]) -> fmt::Result {
    let numbers: Vec<String> = numbers.iter().map(i32::to_string).collect();
    f.write_str(&numbers.join(","))
}

impl Display for Setting {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "set {} {}", self.key, self.value)
    }
}

impl Display for RepeatedOperation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.operation)?;
        if self.times != 1 {
            write!(f, " times {}", self.times)?;
        }
        if self.pause_ms != 0 {
            write!(f, " pause {}", self.pause_ms)?;
        }
        Ok(())
    }
}

impl Display for Partition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.index)
    }
}

impl Display for ClientOperation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Produce { to, records, bytes, key } => {
                write!(f, "produce {to} records {records} bytes {bytes}")?;
                key.map_or(Ok(()), |key| write!(f, " key {key}"))
            }
            Self::Erase { to, key } => write!(f, "erase {to} key {key}"),
            Self::Read { from } => write!(f, "read {from}"),
            Self::Reread { from } => write!(f, "reread {from}"),
            Self::End { of } => write!(f, "end {of}"),
            Self::Commit { group, of } => write!(f, "commit {of} group {group}"),
            Self::Committed { group, of } => write!(f, "committed {of} group {group}"),
            Self::Join { group, stay_ms } => write!(f, "join {group} stay {stay_ms}"),
            Self::Transact(producer) => producer.fmt(f),
            Self::Poll(consumer) => consumer.fmt(f),
            Self::Subscribe(member) => member.fmt(f),
            Self::Dequeue(consumer) => consumer.fmt(f),
            Self::AlterGroup { group, setting } => write!(f, "alter-group {group} {setting}"),
            Self::Rewind { group, of } => write!(f, "rewind {of} group {group}"),
            Self::Stream(stream) => stream.fmt(f),
            Self::Mirror(operation) => operation.fmt(f),
            Self::Relocate { of, on, directory } => {
                write!(f, "relocate {of} on {on} to {directory}")
            }
            Self::ElectUnclean { of } => write!(f, "elect-unclean {of}"),
            Self::AddPartitions { topic, count } => write!(f, "add-partitions {topic} to {count}"),
            Self::Create { topic } => write!(f, "create {topic}"),
            Self::Delete { topic } => write!(f, "delete {topic}"),
            Self::Purge { of, group } => write!(f, "purge {of} group {group}"),
            Self::Trim { of, keep } => write!(f, "trim {of} keep {keep}"),
            Self::Alter { topic, setting } => write!(f, "alter {topic} {setting}"),
            Self::Move { of, to } => {
                write!(f, "move {of} to ")?;
                write_list(f, to)
            }
            Self::Grant { user } => write!(f, "grant {user}"),
            Self::Revoke { user } => write!(f, "revoke {user}"),
            Self::Plant(defect) => write!(f, "plant {}", defect.name()),
            Self::Finalize => f.write_str("finalize"),
            Self::Switch => f.write_str("switch"),
            Self::Wait { until_ms } => write!(f, "wait until {until_ms}"),
        }
    }
}

impl Display for FaultKind {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(place) => write!(f, "kill {place}"),
            Self::StallRecovery(place) => write!(f, "stall-recovery {place}"),
            Self::Terminate(place) => write!(f, "terminate {place}"),
            Self::PowerCut(place) => write!(f, "power-cut {place}"),
            Self::PowerCutDuring { activity, changes, on } => {
                write!(f, "power-cut-during {activity} after {changes} on {on}")
            }
            Self::Corrupt { of, on } => write!(f, "corrupt {of} on {on}"),
            Self::DamageFile { damage, kind, of, on } => {
                let kind = kind.map_or("any".to_owned(), |it| it.to_string());
                write!(f, "{damage} {kind} of {of} on {on}")
            }
            Self::DiskSize { number, on, free_percent } => {
                write!(f, "disk-size {number} on {on} free-percent {free_percent}")
            }
            Self::Settle => f.write_str("settle"),
            Self::Freeze(place) => write!(f, "freeze {place}"),
            Self::Cut { from, to } => write!(f, "cut {from} to {to}"),
            Self::Link { fault: LinkFault::Drop, from, to } => write!(f, "drop {from} to {to}"),
            Self::Link { fault: LinkFault::Refuse, from, to } => write!(f, "refuse {from} to {to}"),
            Self::Distance { one_way_ms } => write!(f, "distance {one_way_ms}"),
            Self::RollBack(place) => write!(f, "roll-back {place}"),
            Self::Isolate { of, from } => write!(f, "isolate {of} from {from}"),
            Self::LimitSource(limit) => limit.fmt(f),
            Self::Bucket { fault, on: None } => fault.fmt(f),
            Self::Bucket { fault, on: Some(on) } => write!(f, "{fault} on {on}"),
            Self::TakeBucket => f.write_str("take-bucket"),
            Self::Losses { per_mille } => write!(f, "losses {per_mille}"),
            Self::Delays { up_to_ms } => write!(f, "delays {up_to_ms}"),
            Self::DelayConnections(delayed) => delayed.fmt(f),
            Self::Clock { of, ahead_ms } => write!(f, "clock {of} ahead {ahead_ms}"),
            Self::FullDisk { of, room_bytes } => write!(f, "full-disk {of} room {room_bytes}"),
            Self::BrokenDisk(place) => write!(f, "broken-disk {place}"),
            Self::SlowDisk { of, takes_ms } => write!(f, "slow-disk {of} takes {takes_ms}"),
            Self::Unreadable { of, on } => write!(f, "unreadable {of} on {on}"),
            Self::Damage { of, on } => write!(f, "damage {of} on {on}"),
            Self::SwapAddresses(one, other) => write!(f, "swap-addresses {one} and {other}"),
            Self::Upgrade(place) => write!(f, "upgrade {place}"),
            Self::Downgrade(place) => write!(f, "downgrade {place}"),
            Self::Operator(fault) => fault.fmt(f),
        }
    }
}

impl Display for OperatorFault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Backup => f.write_str("backup"),
            Self::Replace { disks, with } => write!(f, "replace {disks} with {with}"),
            Self::Exchange { disks, with } => write!(f, "exchange {disks} with {with}"),
            Self::WrongChroot => f.write_str("wrong-chroot"),
            Self::CorruptLog(place) => write!(f, "corrupt-log {place}"),
            Self::DeleteZnodes => f.write_str("delete-znodes"),
            Self::MissingDirectory { number, on } => {
                write!(f, "missing-directory {number} on {on}")
            }
            Self::FailedDirectory { number, on } => write!(f, "failed-directory {number} on {on}"),
            Self::Recover => f.write_str("recover"),
        }
    }
}

impl Display for AffectedDisks {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store => f.write_str("store"),
            Self::Ensemble => f.write_str("ensemble"),
            Self::Controllers => f.write_str("controllers"),
            Self::Of(place) => place.fmt(f),
        }
    }
}

impl Display for DiskContents {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("empty"),
            Self::Backup => f.write_str("backup"),
            Self::Foreign => f.write_str("foreign"),
        }
    }
}

impl Display for Machine {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker(number) => write!(f, "broker-{number}"),
            Self::Controller(number) => write!(f, "controller-{number}"),
            Self::Server(number) => write!(f, "server-{number}"),
            Self::Copier(number) => write!(f, "copier-{number}"),
            Self::Clients => f.write_str("clients"),
        }
    }
}

impl Display for MachineRole {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Brokers => "brokers",
            Self::Controllers => "controllers",
        })
    }
}

/// Parses a [`History`] in the format that [`Display`] writes. The error names the line.
pub fn parse(text: &str) -> Result<History, String> {
    let mut history = History { brokers: DEFAULT_BROKERS, controllers: 1, ..History::default() };
    for (number, line) in text.lines().enumerate() {
        let parsed = match line.trim().strip_prefix('#') {
            Some(comment) => {
                history.comment.push(comment.trim().to_owned());
                Ok(())
            }
            None => read_line(&mut history, line),
        };
        parsed.map_err(|error| format!("line {}: {}: {error}", number + 1, line.trim()))?;
    }
    Ok(history)
}

fn read_line(history: &mut History, line: &str) -> Result<(), String> {
    let mut words = LineParser(line.split_whitespace());
    let Some(first) = words.0.next() else { return Ok(()) };
    match first {
        "fails" | "detects" | "reaches" => {
            history.expectation = Some(ExpectedResult::read(first, &mut words)?);
        }
        "seed" => history.seed = words.read()?,
        "controllers" => history.controllers = words.read()?,
        "brokers" => history.brokers = words.read()?,
        "two-directories" => history.two_directories = true,
        "overlap" => history.overlap = true,
        "tears-writes" => history.tears_writes = true,
        "level" => {
            words.expect("previous")?;
            history.has_previous_level = true;
        }
        "defaults" => history.has_defaults = true,
        "late" => {
            let Machine::Broker(number) = words.read()? else {
                return Err("only a broker can be late".into());
            };
            let until_ms = words.read_after_keyword("until")?;
            history.late_brokers.push(LateBroker { number, until_ms });
        }
        "set" => history.settings.push(words.setting()?),
        "file" => {
            let (Machine::Broker(number), true) = (words.read()?, words.consume_keyword("set"))
            else {
                return Err("expected a broker, and then `set`".into());
            };
            history.broker_settings.push((number, words.setting()?));
        }
        "topic" => {
            let name = words.read()?;
            let partitions = words.read_after_keyword("partitions")?;
            let is_assigned = words.consume_keyword("replicas");
            let replicas = if is_assigned { words.broker_list()? } else { Vec::new() };
            let mut settings = Vec::new();
            while words.consume_keyword("set") {
                settings.push(words.setting()?);
            }
            history.topics.push(Topic { name, partitions, replicas, settings });
        }
        "mirror" => history.mirror = Some(words.mirror()?),
        "client" => {
            let producer = match words.word()? {
                "idempotent" => ProducerKind::Idempotent,
                "once" => ProducerKind::Once,
                "hasty" => ProducerKind::Hasty,
                other => return Err(format!("unknown producer type {other}")),
            };
            history.clients.push(ClientScript { producer, steps: Vec::new() });
        }
        "fault" => {
            let (at_ms, lasts_ms) =
                (words.read_after_keyword("at")?, words.read_after_keyword("lasts")?);
            history.faults.push(ScheduledFault { at_ms, lasts_ms, what: words.fault_kind()? });
        }
        name => {
            let operation = words.operation(name)?;
            let times = if words.consume_keyword("times") { words.read()? } else { 1 };
            let pause_ms = if words.consume_keyword("pause") { words.read()? } else { 0 };
            let client =
                history.clients.last_mut().ok_or("an operation must follow a client line")?;
            client.steps.push(RepeatedOperation { operation, times, pause_ms });
        }
    }
    words.0.next().map_or(Ok(()), |more| Err(format!("unexpected argument {more}")))
}

/// The words of a line that are not parsed yet.
pub(super) struct LineParser<'a>(SplitWhitespace<'a>);

impl<'a> LineParser<'a> {
    pub(super) fn word(&mut self) -> Result<&'a str, String> {
        self.0.next().ok_or_else(|| "missing argument".to_owned())
    }

    pub(super) fn read<T: FromStr>(&mut self) -> Result<T, String> {
        let word = self.word()?;
        word.parse().map_err(|_| format!("invalid value {word}"))
    }

    /// Consumes the rest of the line.
    pub(super) fn rest(&mut self) -> String {
        Vec::from_iter(self.0.by_ref()).join(" ")
    }

    pub(super) fn expect(&mut self, wanted: &str) -> Result<(), String> {
        match self.word()? {
            word if word == wanted => Ok(()),
            word => Err(format!("expected {wanted}, found {word}")),
        }
    }

    pub(super) fn read_after_keyword<T: FromStr>(&mut self, name: &str) -> Result<T, String> {
        self.expect(name)?;
        self.read()
    }

    /// Consumes the next word if it is `wanted`, and returns whether it was.
    pub(super) fn consume_keyword(&mut self, wanted: &str) -> bool {
        let found = self.0.clone().next() == Some(wanted);
        if found {
            self.0.next();
        }
        found
    }

    fn broker_list(&mut self) -> Result<Vec<i32>, String> {
        let word = self.word()?;
        let numbers = word.split(',').map(str::parse).collect::<Result<_, _>>();
        numbers.map_err(|_| format!("invalid broker list {word}"))
    }

    fn setting(&mut self) -> Result<Setting, String> {
        Ok(Setting { key: self.read()?, value: self.read()? })
    }

    fn operation(&mut self, name: &str) -> Result<ClientOperation, String> {
        Ok(match name {
            "produce" => ClientOperation::Produce {
                to: self.read()?,
                records: self.read_after_keyword("records")?,
                bytes: self.read_after_keyword("bytes")?,
                key: if self.consume_keyword("key") { Some(self.read()?) } else { None },
            },
            "erase" => {
                ClientOperation::Erase { to: self.read()?, key: self.read_after_keyword("key")? }
            }
            "read" => ClientOperation::Read { from: self.read()? },
            "reread" => ClientOperation::Reread { from: self.read()? },
            "end" => ClientOperation::End { of: self.read()? },
            "commit" => ClientOperation::Commit {
                of: self.read()?,
                group: self.read_after_keyword("group")?,
            },
            "committed" => ClientOperation::Committed {
                of: self.read()?,
                group: self.read_after_keyword("group")?,
            },
            "join" => ClientOperation::Join {
                group: self.read()?,
                stay_ms: self.read_after_keyword("stay")?,
            },
            "transact" => ClientOperation::Transact(self.transactional_producer()?),
            "poll" => ClientOperation::Poll(self.consumer()?),
            "subscribe" => ClientOperation::Subscribe(self.member()?),
            "dequeue" => ClientOperation::Dequeue(self.share_consumer()?),
            "alter-group" => {
                let group = self.read()?;
                self.expect("set")?;
                ClientOperation::AlterGroup { group, setting: self.setting()? }
            }
            "rewind" => ClientOperation::Rewind {
                of: self.read()?,
                group: self.read_after_keyword("group")?,
            },
            "stream" => ClientOperation::Stream(self.continuous_producer()?),
            "relocate" => ClientOperation::Relocate {
                of: self.read()?,
                on: self.read_after_keyword("on")?,
                directory: self.read_after_keyword("to")?,
            },
            "elect-unclean" => ClientOperation::ElectUnclean { of: self.read()? },
            "add-partitions" => ClientOperation::AddPartitions {
                topic: self.read()?,
                count: self.read_after_keyword("to")?,
            },
            "create" => ClientOperation::Create { topic: self.read()? },
            "delete" => ClientOperation::Delete { topic: self.read()? },
            "purge" => ClientOperation::Purge {
                of: self.read()?,
                group: self.read_after_keyword("group")?,
            },
            "trim" => {
                ClientOperation::Trim { of: self.read()?, keep: self.read_after_keyword("keep")? }
            }
            "alter" => {
                let topic = self.read()?;
                self.expect("set")?;
                ClientOperation::Alter { topic, setting: self.setting()? }
            }
            "move" => {
                let of = self.read()?;
                self.expect("to")?;
                ClientOperation::Move { of, to: self.broker_list()? }
            }
            "grant" => ClientOperation::Grant { user: self.read()? },
            "revoke" => ClientOperation::Revoke { user: self.read()? },
            "plant" => ClientOperation::Plant(clap::ValueEnum::from_str(self.word()?, false)?),
            "finalize" => ClientOperation::Finalize,
            "switch" => ClientOperation::Switch,
            "wait" => ClientOperation::Wait { until_ms: self.read_after_keyword("until")? },
            other => ClientOperation::Mirror(self.mirror_operation(other)?),
        })
    }

    fn fault_kind(&mut self) -> Result<FaultKind, String> {
        Ok(match self.word()? {
            "kill" => FaultKind::Kill(self.read()?),
            "stall-recovery" => FaultKind::StallRecovery(self.read()?),
            "terminate" => FaultKind::Terminate(self.read()?),
            "power-cut" => FaultKind::PowerCut(self.read()?),
            "power-cut-during" => self.power_cut_during()?,
            "corrupt" => {
                FaultKind::Corrupt { of: self.read()?, on: self.read_after_keyword("on")? }
            }
            "any-byte" => self.damage_file(FileDamage::Byte)?,
            "bad-sector" => self.damage_file(FileDamage::BadSector)?,
            "read-error" => self.damage_file(FileDamage::ReadError)?,
            "disk-size" => {
                let (number, on) = self.log_dir_and_broker()?;
                FaultKind::DiskSize {
                    number,
                    on,
                    free_percent: self.read_after_keyword("free-percent")?,
                }
            }
            "settle" => FaultKind::Settle,
            "freeze" => FaultKind::Freeze(self.read()?),
            "cut" => FaultKind::Cut { from: self.read()?, to: self.read_after_keyword("to")? },
            word @ ("drop" | "refuse") => FaultKind::Link {
                fault: if word == "drop" { LinkFault::Drop } else { LinkFault::Refuse },
                from: self.read()?,
                to: self.read_after_keyword("to")?,
            },
            "distance" => FaultKind::Distance { one_way_ms: self.read()? },
            "roll-back" => match self.read()? {
                place @ Machine::Controller(_) => FaultKind::RollBack(place),
                other => return Err(format!("{other} is not a controller")),
            },
            "isolate" => {
                FaultKind::Isolate { of: self.read()?, from: self.read_after_keyword("from")? }
            }
            "limit-source" => FaultKind::LimitSource(self.source_limit()?),
            "losses" => FaultKind::Losses { per_mille: self.read()? },
            "delays" => FaultKind::Delays { up_to_ms: self.read()? },
            "delay-connections" => FaultKind::DelayConnections(self.delayed_connections()?),
            "clock" => {
                FaultKind::Clock { of: self.read()?, ahead_ms: self.read_after_keyword("ahead")? }
            }
            "full-disk" => FaultKind::FullDisk {
                of: self.read()?,
                room_bytes: self.read_after_keyword("room")?,
            },
            "broken-disk" => FaultKind::BrokenDisk(self.read()?),
            "slow-disk" => FaultKind::SlowDisk {
                of: self.read()?,
                takes_ms: self.read_after_keyword("takes")?,
            },
            "unreadable" => {
                FaultKind::Unreadable { of: self.read()?, on: self.read_after_keyword("on")? }
            }
            "damage" => FaultKind::Damage { of: self.read()?, on: self.read_after_keyword("on")? },
            "swap-addresses" => {
                FaultKind::SwapAddresses(self.read()?, self.read_after_keyword("and")?)
            }
            "upgrade" => FaultKind::Upgrade(self.read()?),
            "downgrade" => FaultKind::Downgrade(self.read()?),
            "take-bucket" => FaultKind::TakeBucket,
            other => match self.bucket_fault(other)? {
                Some(fault) => fault,
                None => FaultKind::Operator(self.operator_fault(other)?),
            },
        })
    }

    fn operator_fault(&mut self, name: &str) -> Result<OperatorFault, String> {
        Ok(match name {
            "backup" => OperatorFault::Backup,
            "replace" => OperatorFault::Replace {
                disks: self.read()?,
                with: self.read_after_keyword("with")?,
            },
            "exchange" => OperatorFault::Exchange {
                disks: self.read()?,
                with: self.read_after_keyword("with")?,
            },
            "wrong-chroot" => OperatorFault::WrongChroot,
            "corrupt-log" => match self.read()? {
                place @ Machine::Controller(_) => OperatorFault::CorruptLog(place),
                place => return Err(format!("expected a controller, found {place}")),
            },
            "delete-znodes" => OperatorFault::DeleteZnodes,
            "missing-directory" => {
                let (number, on) = self.log_dir_and_broker()?;
                OperatorFault::MissingDirectory { number, on }
            }
            "failed-directory" => {
                let (number, on) = self.log_dir_and_broker()?;
                OperatorFault::FailedDirectory { number, on }
            }
            "recover" => OperatorFault::Recover,
            other => return Err(format!("unknown fault {other}")),
        })
    }
}

impl FromStr for Partition {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (topic, index) = text.rsplit_once('/').ok_or(())?;
        Ok(Self { topic: topic.to_owned(), index: index.parse().map_err(drop)? })
    }
}

impl FromStr for Machine {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        if text == "clients" {
            return Ok(Self::Clients);
        }
        let (kind, number) = text.split_once('-').ok_or(())?;
        let number = number.parse().ok().filter(|number| *number > 0).ok_or(())?;
        match kind {
            "broker" => Ok(Self::Broker(number)),
            "controller" => Ok(Self::Controller(number)),
            "server" => Ok(Self::Server(number)),
            "copier" => Ok(Self::Copier(number)),
            _ => Err(()),
        }
    }
}

impl FromStr for AffectedDisks {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match (text, text.parse()) {
            ("store", _) => Ok(Self::Store),
            ("ensemble", _) => Ok(Self::Ensemble),
            ("controllers", _) => Ok(Self::Controllers),
            (_, Ok(place @ (Machine::Broker(_) | Machine::Controller(_)))) => Ok(Self::Of(place)),
            _ => Err(()),
        }
    }
}

impl FromStr for DiskContents {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "empty" => Ok(Self::Empty),
            "backup" => Ok(Self::Backup),
            "foreign" => Ok(Self::Foreign),
            _ => Err(()),
        }
    }
}

impl FromStr for MachineRole {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "brokers" => Ok(Self::Brokers),
            "controllers" => Ok(Self::Controllers),
            _ => Err(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::generate;
    use super::parse;

    #[test]
    fn a_scenario_round_trips_through_text() {
        for seed in 0..500 {
            let history = generate(seed, None);
            let text = history.to_string();
            assert_eq!(parse(&text), Ok(history), "{text}");
        }
    }

    #[test]
    fn an_error_names_its_line() {
        let error = parse("seed 1\nclient once\n  produce t/0 records x").unwrap_err();
        assert_eq!(error, "line 3: produce t/0 records x: invalid value x");
    }
}
