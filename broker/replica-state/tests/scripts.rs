//! Runs the goldenscripts in `scripts/*`, which drive one partition and its leader, broker 1.
//! `UPDATE_GOLDENFILES=1` regenerates their expected output.
//!
//! ```text
//! lead [isr="ID,ID"] [elr="ID,ID"] [min=N]
//!                                 broker 1 leads a new epoch, with these followers in the ISR
//!                                 (default: both) and in the ELR (default: none)
//! follow ID                       broker ID becomes the leader
//! append N [acks=1]               a producer writes N records, by default with acks=all
//! flush_limit [OFFSET]            the records from OFFSET on await a sync; without OFFSET, none do
//! fetch ID OFFSET [epoch=N]       a follower fetches, acknowledging the records below OFFSET
//! may_be_replaced                 whether another replica can have been elected meanwhile
//! advance MS [fetching="ID,ID"]   time passes, while these brokers keep fetching other partitions
//! inactive ID...                  these brokers are fenced, all others are active
//! isr                             the ISR that the leader proposes now
//! commit | refuse                 the controller commits or rejects the proposal
//! end                             the latest offset as reported to clients
//! ask EPOCH                       a request arrives with this leader epoch
//! unrepairable | repaired         the leader has a corrupt range that it cannot repair, or no more
//!
//! write NAME BYTES...             appends batches of these sizes to a fetch session's partition
//! poll BYTES [PARTITION...]       the session fetches up to BYTES, and adds these partitions
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::error::Error;
use std::fmt::Write;
use std::path::Path;

use goldenscript::{ArgumentConsumer, Context};
use metadata::{BrokerId, Partition, TopicPartition};
use replica_state::{
    FollowerProgress, IsrProposal, IsrProposalOutcome, PartitionFetchParams, PeerLiveness,
    ReadOutcome, Replica, Role, Session, WaiterNotification,
};
use test_each_file::test_each_path;

test_each_path! { in "broker/replica-state/tests/scripts" => run }

fn run(path: &Path) {
    // Use a relative path, because the absolute path that the test macro compiles in is wrong if
    // this test was built in another checkout.
    let path = Path::new("tests/scripts").join(path.file_name().unwrap());
    goldenscript::run(&mut ScriptRunner::new(), path).expect("goldenscript failed")
}

type Failure = Box<dyn Error>;

const ME: BrokerId = 1;
const LAG_MAX_MS: i64 = 30_000;
const SILENCE_MAX_MS: i64 = 4_500;
const SESSION_MS: i64 = 3_500;

struct ScriptRunner {
    now_ms: i64,
    /// The partition state that the controller has committed.
    partition: Partition,
    inactive: BTreeSet<BrokerId>,
    contacts: BTreeMap<BrokerId, i64>,
    replica: Replica<u32, ()>,
    log_end_offset: i64,
    producers: u32,
    proposal: Option<IsrProposal>,
    reader: Session<String, ()>,
    /// The sizes of the batches that the fetcher has not acknowledged, keyed by partition name.
    /// `sent` counts how many of these batches are in flight.
    batches: BTreeMap<String, VecDeque<usize>>,
    sent: BTreeMap<String, usize>,
}

impl ScriptRunner {
    fn new() -> Self {
        let partition = Partition {
            id: TopicPartition::new("orders", 0),
            replicas: vec![1, 2, 3].into(),
            isr: vec![1, 2, 3].into(),
            elr: Default::default(),
            last_known_leader: None,
            leader: None,
            leader_epoch: 0,
            partition_epoch: 0,
            recovering: false,
            adding_replicas: Default::default(),
            removing_replicas: Default::default(),
            states: Default::default(),
        };
        Self {
            now_ms: 0,
            partition,
            inactive: BTreeSet::new(),
            contacts: BTreeMap::new(),
            replica: Replica::new(0, metadata::MinIsr::new(Some(2))),
            log_end_offset: 0,
            producers: 0,
            proposal: None,
            reader: Session::default(),
            batches: BTreeMap::new(),
            sent: BTreeMap::new(),
        }
    }

    /// Runs `work` on the replica, and returns its result and a description of the effects.
    fn with_effects<T: std::fmt::Debug>(
        &mut self,
        work: impl FnOnce(&mut Self, &mut dyn FnMut(WaiterNotification<'_, u32, ()>)) -> T,
    ) -> (T, String) {
        let before = self.replica.high_watermark();
        let mut trace = String::new();
        let mut effects = |effect: WaiterNotification<'_, u32, ()>| match effect {
            WaiterNotification::Settled(producer, Ok(())) => {
                writeln!(trace, "producer {producer}: acknowledged").unwrap();
            }
            WaiterNotification::Settled(producer, Err(rejection)) => {
                writeln!(trace, "producer {producer}: {rejection}").unwrap();
            }
            WaiterNotification::Moved(..) | WaiterNotification::Woken(_) => {}
        };
        let outcome = work(self, &mut effects);
        let after = self.replica.high_watermark();
        if after != before {
            writeln!(trace, "high watermark {after}").unwrap();
        }
        (outcome, trace)
    }

    fn apply_partition_metadata(&mut self) -> String {
        let (applied, trace) = self.with_effects(|it, effects| {
            it.replica.apply_leader_and_isr(
                &it.partition,
                ME,
                it.log_end_offset,
                it.now_ms,
                effects,
            )
        });
        format!("{applied:?}\n{trace}")
    }

    fn append(&mut self, count: i64, acks_all: bool) -> String {
        if let Err(rejection) = self.replica.check_leader_append(acks_all) {
            return format!("refused: {rejection}\n");
        }
        self.log_end_offset += count;
        self.producers += 1;
        let producer = self.producers;
        let (_, trace) = self.with_effects(|it, effects| {
            let end = it.log_end_offset;
            match acks_all {
                true => it.replica.wait_for_replication(end, producer, &mut *effects),
                false => it.replica.wait_for_flush(end, producer, &mut *effects),
            }
            it.replica.on_append(end, effects);
        });
        let at_once = trace.strip_prefix(&format!("producer {producer}: acknowledged\n"));
        let (word, trace) = match at_once.filter(|_| !acks_all) {
            Some(rest) => ("acknowledged at once", rest),
            None => ("waits", trace.as_str()),
        };
        format!("producer {producer} {word}, log end {}\n{trace}", self.log_end_offset)
    }

    fn fetch(&mut self, broker: BrokerId, fetch_offset: i64, broker_epoch: i64) -> String {
        self.contacts.insert(broker, self.now_ms);
        let fetch = FollowerProgress {
            lacks_epoch: false,
            broker,
            broker_epoch,
            fetch_offset,
            log_start_offset: 0,
            leader_log_start_offset: 0,
            compacted_offset: 0,
        };
        let (may_join, trace) = self.with_effects(|it, effects| {
            it.replica.record_follower_fetch(&fetch, it.log_end_offset, it.now_ms, effects)
        });
        trace + if may_join { "fit to join the ISR\n" } else { "" }
    }

    fn propose(&mut self) -> String {
        let is_active = |id: BrokerId, _: i64| !self.inactive.contains(&id);
        let silent_since_ms = |id: BrokerId| self.contacts.get(&id).copied().unwrap_or_default();
        let peers = PeerLiveness {
            now_ms: self.now_ms,
            lag_max_ms: LAG_MAX_MS,
            silence_max_ms: SILENCE_MAX_MS,
            session_ms: SESSION_MS,
            is_active: &is_active,
            silent_since_ms: &silent_since_ms,
        };
        match self.replica.propose_isr(self.log_end_offset, &peers) {
            IsrProposalOutcome::Nothing => "nothing\n".into(),
            IsrProposalOutcome::Waits => "a follower waits until it is active\n".into(),
            IsrProposalOutcome::Change(proposal) => {
                let isr: Vec<BrokerId> = proposal.isr.iter().map(|(id, _)| *id).collect();
                self.proposal = Some(proposal);
                format!("proposes {isr:?}\n")
            }
        }
    }

    fn resolve_proposal(&mut self, committed: bool) -> Result<String, Failure> {
        let proposal = self.proposal.take().ok_or("nothing is proposed")?;
        if !committed {
            let (_, trace) = self.with_effects(|it, effects| {
                it.replica.withdraw_isr_proposal(&proposal, it.log_end_offset, effects);
            });
            return Ok(trace);
        }
        self.partition.isr = proposal.isr.iter().map(|(id, _)| *id).collect();
        self.partition.partition_epoch += 1;
        if !self.partition.isr.contains(&ME) {
            self.partition.leader = self.partition.isr.first().copied();
            self.partition.leader_epoch += 1;
        }
        Ok(self.apply_partition_metadata())
    }

    fn latest_offset(&self) -> String {
        let high_watermark = self.replica.high_watermark();
        match self.replica.role() {
            Role::Leader(leader) if leader.has_current_high_watermark(high_watermark) => {
                format!("{high_watermark}\n")
            }
            Role::Leader(_) => "not known yet\n".into(),
            _ => "ask the leader\n".into(),
        }
    }

    /// Simulates one fetch of a fetch session, which adds the `named` partitions and reads up to
    /// `bytes_max`. Returns the script output.
    fn simulate_session_fetch(&mut self, bytes_max: usize, named: Vec<String>) -> String {
        let acknowledged = std::mem::take(&mut self.sent);
        for (name, count) in &acknowledged {
            self.batches.get_mut(name).expect("it was sent").drain(..*count);
        }
        for key in acknowledged.into_keys().chain(named) {
            let wanted = PartitionFetchParams {
                compacted_offset: 0,
                fetch_offset: 0,
                max_bytes: 0,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
                log_start: Default::default(),
            };
            self.reader.add_or_update(&key, wanted, drop);
        }
        let (mut trace, mut bytes) = (String::new(), 0);
        let mut indexes = Vec::new();
        self.reader.select_partitions_to_read(&mut indexes);
        for index in indexes {
            let key = self.reader.entry(index).expect("candidates exist").key.clone();
            let batches = self.batches.entry(key.clone()).or_default();
            let mut count = 0;
            for batch in batches.iter() {
                if bytes > 0 && bytes + batch > bytes_max {
                    break;
                }
                (count, bytes) = (count + 1, bytes + batch);
            }
            let outcome = match (count, batches.is_empty()) {
                (0, true) => ReadOutcome::Complete,
                (0, false) => ReadOutcome::LeftOut,
                _ => ReadOutcome::Served,
            };
            if outcome != ReadOutcome::Complete {
                writeln!(trace, "{key}: {outcome:?} {:?}", &batches.make_contiguous()[..count])
                    .unwrap();
            }
            if count > 0 {
                self.sent.insert(key, count);
            }
            self.reader.record_outcome(index, outcome);
        }
        if trace.is_empty() { "nothing\n".into() } else { trace }
    }
}

fn parse_broker_ids(text: &str) -> Result<Vec<BrokerId>, Failure> {
    let ids = text.split(',').filter(|it| !it.is_empty()).map(str::parse);
    Ok(ids.collect::<Result<_, _>>()?)
}

fn remaining_arguments(arguments: &mut ArgumentConsumer<'_>) -> Vec<String> {
    std::iter::from_fn(|| arguments.next_pos().map(|it| it.to_string())).collect()
}

fn next_number(arguments: &mut ArgumentConsumer<'_>) -> Result<i64, Failure> {
    Ok(arguments.next_pos().ok_or("a number is missing")?.parse()?)
}

impl goldenscript::Runner for ScriptRunner {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &Self::Command, _: &Context) -> Result<String, Failure> {
        let mut arguments = command.consume_args();
        let mut options: BTreeMap<String, String> = std::iter::from_fn(|| {
            arguments.next_key().map(|(key, value)| (key.to_string(), value.to_string()))
        })
        .collect();
        let output = match command.name.as_str() {
            "lead" => {
                self.partition.isr = vec![ME].into();
                self.partition
                    .isr
                    .extend(parse_broker_ids(&options.remove("isr").unwrap_or("2,3".into()))?);
                self.partition.elr =
                    parse_broker_ids(&options.remove("elr").unwrap_or_default())?.into();
                self.partition.leader = Some(ME);
                self.partition.leader_epoch += 1;
                self.partition.partition_epoch += 1;
                let min = options.remove("min").map_or(Ok(2), |it| it.parse())?;
                let (_, trace) = self.with_effects(|it, effects| {
                    it.replica.set_min_isr(
                        metadata::MinIsr::new(Some(min)),
                        it.log_end_offset,
                        effects,
                    );
                });
                trace + &self.apply_partition_metadata()
            }
            "follow" => {
                self.partition.leader = Some(next_number(&mut arguments)? as BrokerId);
                self.partition.leader_epoch += 1;
                self.partition.partition_epoch += 1;
                self.apply_partition_metadata()
            }
            "append" => {
                let acks_all = options.remove("acks").is_none();
                self.append(next_number(&mut arguments)?, acks_all)
            }
            "fetch" => {
                let epoch = options.remove("epoch").map_or(Ok(1), |it| it.parse())?;
                let broker = next_number(&mut arguments)? as BrokerId;
                self.fetch(broker, next_number(&mut arguments)?, epoch)
            }
            "advance" => {
                self.now_ms += next_number(&mut arguments)?;
                for id in parse_broker_ids(&options.remove("fetching").unwrap_or_default())? {
                    self.contacts.insert(id, self.now_ms);
                }
                String::new()
            }
            "inactive" => {
                let named = remaining_arguments(&mut arguments);
                self.inactive = named.iter().map(|it| it.parse()).collect::<Result<_, _>>()?;
                String::new()
            }
            "flush_limit" => {
                let limit =
                    remaining_arguments(&mut arguments).first().map(|it| it.parse()).transpose()?;
                self.with_effects(|it, effects| {
                    it.replica.set_flush_limit(limit, it.log_end_offset, effects)
                })
                .1
            }
            "isr" => self.propose(),
            "commit" => self.resolve_proposal(true)?,
            "refuse" => self.resolve_proposal(false)?,
            "end" => self.latest_offset(),
            "ask" => match self.replica.leader_in_epoch(next_number(&mut arguments)? as i32) {
                Ok(leader) => format!("leads epoch {}\n", leader.leader_epoch),
                Err(rejection) => format!("{rejection}\n"),
            },
            name @ ("unrepairable" | "repaired") => {
                self.replica.set_should_resign(name == "unrepairable");
                String::new()
            }
            "may_be_replaced" => match self.replica.role() {
                Role::Leader(leader) => format!("{}\n", leader.has_other_electable_replica()),
                _ => "does not lead\n".into(),
            },
            "write" => {
                let name = arguments.next_pos().ok_or("a name is missing")?.to_string();
                let sizes = remaining_arguments(&mut arguments);
                let sizes: Vec<usize> =
                    sizes.iter().map(|it| it.parse()).collect::<Result<_, _>>()?;
                self.batches.entry(name).or_default().extend(sizes);
                String::new()
            }
            "poll" => {
                let bytes_max = next_number(&mut arguments)? as usize;
                let named = remaining_arguments(&mut arguments);
                self.simulate_session_fetch(bytes_max, named)
            }
            other => return Err(format!("unknown command {other}").into()),
        };
        arguments.reject_next()?;
        match options.is_empty() {
            true => Ok(output),
            false => Err(format!("unknown options {options:?}").into()),
        }
    }
}
