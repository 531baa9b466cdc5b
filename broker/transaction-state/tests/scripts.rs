//! Runs the scripts in `scripts/` against the transaction coordinator's state machine.
//! `UPDATE_GOLDENFILES=1` rewrites their expected output.
//!
//! Producers are written `ID/EPOCH` and partitions `TOPIC-INDEX`. Requests use the transactional id
//! `tx` unless they have `id=`, and the KIP-890 protocol if they have `v=2`. Log writes and calls
//! to the broker (for markers or producer ids) succeed at once, except between the commands `hold`
//! and `release`. There, `written` finishes the oldest write and `called` the oldest call.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::str::FromStr;

use bytes::Bytes;
use coordinator_state::{
    BatchWrite, CoordinatorShard, EffectsOf, EventContext, Record, ReplayedRecord, ReplyToken,
    StaticClusterMetadata, WriteError,
};
use goldenscript::{Argument, Command, Context};
use kafka::messages::{ListTransactionsRequest, TransactionLogKey, TransactionLogValue};
use kafka::{Data, ErrorCode};
use transaction_state::{
    BrokerTask, Config, Coordinator, Filter, IdPattern, Operation, Partitions, ProducerIdAndEpoch,
    Reply, Request, Response, State, TaskResult, TransactionProtocol,
};

test_each_file::test_each_path! { in "broker/transaction-state/tests/scripts" => run_script }

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const CONFIG: Config = Config {
    max_timeout_ms: 900_000,
    id_expiration_ms: 100_000,
    expiration_interval_ms: 50_000,
    queue_timeout_ms: 100,
    state_bytes_max: 1_000,
};

fn run_script(path: &Path) {
    let mut runner = Runner::default();
    runner.cluster.features.insert("transaction.version".into(), 2);
    runner.reload().unwrap();
    // Use a relative path, because the absolute path that the test macro embeds is wrong if the
    // test binary was built in another checkout.
    let path = Path::new("tests/scripts").join(path.file_name().unwrap());
    goldenscript::run(&mut runner, path).unwrap();
}

#[derive(Default)]
struct Runner {
    shard: Option<Coordinator>,
    cluster: StaticClusterMetadata,
    log: Vec<Record>,
    writes: VecDeque<BatchWrite>,
    calls: VecDeque<BrokerTask>,
    holds: bool,
    now_ms: i64,
    /// How far the wall clock is ahead of the monotonic clock.
    skew_ms: i64,
    leader_epoch: i32,
    last_token: u64,
    last_producer_id: i64,
    output: String,
}

#[derive(Default)]
struct Args(VecDeque<String>, BTreeMap<String, String>);

impl Args {
    fn next_word(&mut self) -> Result<String> {
        Ok(self.0.pop_front().ok_or("an argument is missing")?)
    }

    fn option<T: FromStr<Err: Error + 'static>>(&mut self, key: &str, default: T) -> Result<T> {
        Ok(self.1.remove(key).map_or(Ok(default), |it| it.parse())?)
    }

    fn producer(&mut self) -> Result<ProducerIdAndEpoch> {
        let word = self.next_word()?;
        let (id, epoch) = word.split_once('/').ok_or("expected ID/EPOCH")?;
        Ok(ProducerIdAndEpoch { id: id.parse()?, epoch: epoch.parse()? })
    }

    fn partitions(&mut self) -> Result<Partitions> {
        let parse = |word: String| {
            let (topic, index) = word.split_once('-').ok_or("expected TOPIC-INDEX")?;
            Ok((topic.into(), index.parse()?))
        };
        self.0.drain(..).map(parse).collect()
    }

    fn hex(&mut self) -> Result<Bytes> {
        let word = self.next_word()?.replace('_', "");
        (0..word.len())
            .step_by(2)
            .map(|at| Ok(u8::from_str_radix(&word[at..at + 2], 16)?))
            .collect()
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String> {
        let mut args = Args::default();
        for arg in &command.args {
            match arg {
                Argument::Positional(value) => args.0.push_back(value.clone()),
                Argument::KeyValue(key, value) => drop(args.1.insert(key.clone(), value.clone())),
                other => panic!("unknown argument {other}"),
            }
        }
        self.dispatch(&command.name, &mut args)?;
        assert!(args.0.is_empty() && args.1.is_empty(), "unexpected arguments of {}", command.name);
        while !self.holds && (self.complete_next_write(Ok(()))? || self.complete_next_task(true)?) {
        }
        Ok(std::mem::take(&mut self.output))
    }
}

impl Runner {
    fn dispatch(&mut self, command: &str, args: &mut Args) -> Result {
        match command {
            "hold" | "release" => self.holds = command == "hold",
            "written" => assert!(self.complete_next_write(Ok(()))?),
            "write_fails" => assert!(self.complete_next_write(Err(WriteError::NotEnoughReplicas))?),
            "called" | "call_fails" => assert!(self.complete_next_task(command == "called")?),
            "reload" => self.reload()?,
            "skew" => self.skew_ms = args.option("ms", 0)?,
            "feature" => {
                self.cluster.features =
                    [("transaction.version".into(), args.next_word()?.parse()?)].into()
            }
            "advance" => {
                self.now_ms += args.next_word()?.parse::<i64>()?;
                if self.shard.as_ref().and_then(CoordinatorShard::next_timer_ms)
                    <= Some(self.now_ms)
                {
                    self.step(|shard, event_context| shard.tick(event_context))?;
                }
            }
            // Sets the producer epoch in the last record, instead of running thousands of
            // transactions to reach it.
            "set_epoch" => {
                let bytes =
                    self.log.last_mut().and_then(|it| it.value.as_mut()).ok_or("no record")?;
                let mut value = TransactionLogValue::from_versioned(bytes.clone())?;
                value.producer_epoch = args.next_word()?.parse()?;
                *bytes = value.to_versioned(1)?;
                self.reload()?;
            }
            "load_bytes" => {
                self.log = vec![Record { key: args.hex()?, value: Some(args.hex()?) }];
                self.reload()?;
            }
            "last_bytes" => {
                let Record { key, value } = self.log.last().cloned().ok_or("no record")?;
                writeln!(self.output, "{key:x} {:x}", value.unwrap_or_default())?;
            }
            "gauges" => {
                writeln!(self.output, "{:?}", self.shard.as_ref().ok_or("no shard")?.gauges())?
            }
            _ => {
                let request = self.parse_request(command, args)?;
                self.last_token += 1;
                let token = ReplyToken(self.last_token);
                self.step(|shard, event_context| shard.handle(token, request, event_context))?;
            }
        }
        Ok(())
    }

    fn parse_request(&mut self, command: &str, args: &mut Args) -> Result<Request> {
        let id = args.option("id", "tx".to_owned())?.into();
        let protocol = if args.option("v", 0)? == 2 {
            TransactionProtocol::EpochBump
        } else {
            TransactionProtocol::Classic
        };
        let operation = match command {
            "init" => Operation::Init {
                timeout_ms: args.option("timeout", 60_000)?,
                held: args.producer().ok(),
            },
            "add" => Operation::Add {
                producer: args.producer()?,
                partitions: args.partitions()?,
                protocol,
            },
            "verify" => {
                Operation::Verify { producer: args.producer()?, partitions: args.partitions()? }
            }
            "commit" | "abort" => {
                Operation::End { producer: args.producer()?, commit: command == "commit", protocol }
            }
            "describe" => return Ok(Request::Describe(id)),
            "list" => {
                let (filter, unknown) = Filter::new(&ListTransactionsRequest {
                    state_filters: args.0.drain(..).map(Into::into).collect(),
                    producer_id_filters: args
                        .1
                        .remove("producer")
                        .iter()
                        .flat_map(|it| it.parse::<i64>())
                        .collect(),
                    duration_filter: args.option("longer", -1)?,
                    transactional_id_pattern: None,
                });
                unknown.iter().try_for_each(|it| writeln!(self.output, "unknown state {it}"))?;
                return Ok(Request::List(filter));
            }
            _ => return Err(format!("unknown command {command}").into()),
        };
        Ok(Request::Run(id, operation))
    }

    /// Simulates a coordinator failover: drops unreplicated writes and reloads the state from the
    /// log.
    fn reload(&mut self) -> Result {
        let mut shard = Coordinator::new(CONFIG);
        for (offset, record) in (0..).zip(&self.log) {
            shard.replay(ReplayedRecord::non_transactional(
                offset,
                &record.key,
                record.value.as_ref(),
            ))?;
        }
        let replies = self.shard.replace(shard).map(CoordinatorShard::unload).unwrap_or_default();
        self.show_replies(replies)?;
        self.writes.clear();
        self.calls.clear();
        self.leader_epoch += 1;
        self.step(|shard, event_context| shard.on_loaded(event_context))
    }

    /// Finishes the oldest pending write with `result`. Returns whether there was one.
    fn complete_next_write(&mut self, result: std::result::Result<(), WriteError>) -> Result<bool> {
        let Some(write) = self.writes.pop_front() else { return Ok(false) };
        if result.is_ok() {
            self.log.extend(write.records);
        }
        self.step(|shard, event_context| shard.on_write_completed(write.id, result, event_context))
            .map(|()| true)
    }

    /// Finishes the coordinator's oldest pending request for markers or a producer id. Returns
    /// whether one was pending.
    fn complete_next_task(&mut self, succeeds: bool) -> Result<bool> {
        let outcome = match self.calls.pop_front() {
            None => return Ok(false),
            Some(BrokerTask::Markers(markers)) => TaskResult::Markers(markers.transactional_id),
            Some(BrokerTask::ProducerId(id)) if succeeds => {
                self.last_producer_id += 1;
                TaskResult::ProducerId(id, Ok(self.last_producer_id))
            }
            Some(BrokerTask::ProducerId(id)) => {
                TaskResult::ProducerId(id, Err(ErrorCode::CoordinatorLoadInProgress))
            }
        };
        self.step(|shard, event_context| shard.on_task_completed(outcome, event_context))
            .map(|()| true)
    }

    fn step(
        &mut self,
        step: impl FnOnce(&mut Coordinator, &EventContext<'_>) -> EffectsOf<Coordinator>,
    ) -> Result {
        let event_context = EventContext {
            monotonic_ms: self.now_ms,
            wall_ms: self.now_ms + self.skew_ms,
            leader_epoch: self.leader_epoch,
            cluster: &self.cluster,
        };
        let effects = step(self.shard.as_mut().ok_or("no shard")?, &event_context);
        self.show_replies(effects.replies)?;
        for record in effects.writes.iter().flat_map(|it| &it.records) {
            writeln!(self.output, "write {}", show_record(record)?)?;
        }
        for call in &effects.calls {
            let BrokerTask::Markers(it) = call else { continue };
            let marker = it.marker;
            writeln!(
                self.output,
                "markers {} {}/{} v={} coordinator={}{}",
                if marker.commit { "commit" } else { "abort" },
                marker.producer_id,
                marker.producer_epoch,
                marker.transaction_version,
                marker.coordinator_epoch,
                show_partitions(&it.partitions)
            )?;
        }
        self.writes.extend(effects.writes);
        self.calls.extend(effects.calls);
        Ok(())
    }

    fn show_replies(&mut self, replies: Vec<(ReplyToken, Reply)>) -> Result {
        for (token, reply) in replies {
            let text = match reply {
                Err(code) => code.name().to_owned(),
                Ok(Response::Producer(it)) => format!("ok {}/{}", it.id, it.epoch),
                Ok(Response::Missing(it)) if it.is_empty() => "verified".to_owned(),
                Ok(Response::Missing(it)) => format!("missing{}", show_partitions(&it)),
                Ok(Response::Described(it)) => {
                    let (ProducerIdAndEpoch { id, epoch }, partitions) =
                        (it.producer, show_partitions(&it.partitions));
                    format!("{:?} {id}/{epoch} start={}{partitions}", it.state, it.start_ms)
                }
                Ok(Response::Listed(all)) => {
                    format!("{:?}", all.iter().map(|it| &it.transactional_id).collect::<Vec<_>>())
                }
            };
            // Prefix a delayed reply with `(-N)`, meaning that its request was sent N requests ago.
            match self.last_token - token.0 {
                0 => writeln!(self.output, "> {text}")?,
                ago => writeln!(self.output, "> (-{ago}) {text}")?,
            }
        }
        Ok(())
    }
}

fn show_partitions(partitions: &Partitions) -> String {
    partitions.iter().map(|(topic, index)| format!(" {topic}-{index}")).collect()
}

fn show_record(record: &Record) -> Result<String> {
    let id = TransactionLogKey::from_versioned(record.key.clone())?.transactional_id;
    let Some(value) = record.value.clone() else { return Ok(format!("{id} tombstone")) };
    let value = TransactionLogValue::from_versioned(value)?;
    let state = State::ALL[value.transaction_status as usize];
    let mut text = format!("{id} {state:?} {}/{}", value.producer_id, value.producer_epoch);
    for topic in value.transaction_partitions.iter().flatten() {
        topic
            .partition_ids
            .iter()
            .try_for_each(|index| write!(text, " {}-{index}", topic.topic))?;
    }
    if value.next_producer_id >= 0 {
        write!(text, " next={}", value.next_producer_id)?;
    }
    Ok(text)
}

#[test]
fn a_pattern_matches_whole_ids() {
    let pattern = IdPattern::new("a|job-[0-9]+").unwrap();
    let matches = ["a", "job-12", "ab", "my-job-1", "job-1\n"].map(|id| pattern.matches(id));
    assert_eq!(matches, [true, true, false, false, false]);
    for invalid in ["(", "a)(b", "(a{1000}){1000}"] {
        assert_eq!(IdPattern::new(invalid).unwrap_err(), ErrorCode::InvalidRegularExpression);
    }
}

#[test]
fn a_truncated_record_is_an_error() {
    let key = TransactionLogKey { transactional_id: "tx".into() }.to_versioned(0).unwrap();
    let value = TransactionLogValue::default().to_versioned(1).unwrap();
    let replays = |key: Bytes, value: Bytes| {
        Coordinator::new(CONFIG)
            .replay(ReplayedRecord::non_transactional(0, &key, Some(&value)))
            .is_ok()
    };
    assert!(replays(key.clone(), value.clone()));
    assert!(!(0..key.len()).any(|end| replays(key.slice(..end), value.clone())));
    assert!(!(0..value.len()).any(|end| replays(key.clone(), value.slice(..end))));
}
