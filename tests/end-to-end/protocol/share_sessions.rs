//! Share sessions, with a consumer that sends each request itself and so can hold a record.

use std::net::TcpStream;
use std::time::Duration;

use kafka::ErrorCode;
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use kafka::messages::share_fetch::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kafka::messages::{
    ListOffsetsRequest, ShareFetchRequest, ShareFetchResponse, ShareGroupHeartbeatRequest,
};
use metadata::Uuid;
use serde_json::Value;
use tests::{Cluster, eventually, print_uncaptured, with_cluster};

use super::invalid_input::resident_memory;
use crate::support::wire::call;

const SETTINGS: [&str; 3] = [
    "--brokers 1 --controllers 1",
    "group.share.assignment.interval.ms=0",
    "share.coordinator.state.topic.num.partitions=1",
];
const MEMBER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
const ACCEPT: i8 = 1;

/// A member of the group `workers`, which consumes partition 0 of `jobs`.
struct Member {
    stream: TcpStream,
    topic_id: Uuid,
    session_epoch: i32,
}

impl Member {
    fn join(cluster: &Cluster) -> Self {
        let mut stream = TcpStream::connect(&cluster.bootstrap).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        // This creates the coordinator's topic.
        cluster.janus("groups describe workers").run();
        let mut request = heartbeat();
        let topic_id = eventually("an assignment", || {
            let response = call(&mut stream, &request, 1);
            request.member_epoch = response.member_epoch.max(0);
            Some(response.assignment?.topic_partitions.first()?.topic_id)
        });
        Self { stream, topic_id, session_epoch: 0 }
    }

    /// Accepts a record if one is given, and fetches at most one.
    fn fetch(&mut self, accepted: Option<i64>) -> ShareFetchResponse {
        let acknowledgement_batches = Vec::from_iter(accepted.map(|offset| AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![ACCEPT],
        }));
        let partitions = vec![FetchPartition { partition_index: 0, acknowledgement_batches }];
        let request = ShareFetchRequest {
            group_id: Some("workers".into()),
            member_id: Some(MEMBER_ID.into()),
            share_session_epoch: self.session_epoch,
            max_wait_ms: 100,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: 1,
            batch_size: 1,
            share_acquire_mode: 1,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions }],
            ..Default::default()
        };
        let response = call(&mut self.stream, &request, 2);
        self.session_epoch += i32::from(response.error_code == 0);
        response
    }

    /// Fetches until it gets a record. Returns its offset and delivery count.
    fn next(&mut self, mut accepted: Option<i64>) -> (i64, i16) {
        eventually("a record", || acquired(&self.fetch(accepted.take())))
    }

    /// How many records a new share coordinator would have to load.
    fn state_records(&mut self) -> i64 {
        let [start, end] = [-2, -1].map(|timestamp| {
            let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
            let topics = vec![ListOffsetsTopic { name: "__share_group_state".into(), partitions }];
            let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
            call(&mut self.stream, &request, 7).topics[0].partitions[0].offset
        });
        end - start
    }
}

fn heartbeat() -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: "workers".into(),
        member_id: MEMBER_ID.into(),
        subscribed_topic_names: Some(vec!["jobs".into()]),
        ..Default::default()
    }
}

fn acquired(response: &ShareFetchResponse) -> Option<(i64, i16)> {
    let first = response.responses.first()?.partitions.first()?.acquired_records.first()?;
    Some((first.first_offset, first.delivery_count))
}

fn produce(cluster: &Cluster, lines: &str) {
    cluster.janus("produce jobs").input(lines).run_successfully();
}

fn kill_and_restart(cluster: &Cluster) {
    cluster.kill("broker 1");
    cluster.janus_json("start broker 1");
    cluster.wait_until_in_sync();
}

#[test]
#[ignore = "slow"]
fn soak_a_new_group_resumes_at_the_record_that_it_held() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.janus_json("topics create jobs");
        produce(cluster, "old\n");
        let mut member = Member::join(cluster);
        eventually("a start offset", || {
            assert_eq!(acquired(&member.fetch(None)), None);
            let group = cluster.janus_json("groups describe workers");
            (group["offsets"][0]["committed"] == 1).then_some(())
        });
        produce(cluster, "first\nsecond\n");
        assert_eq!(member.next(None), (1, 1));
        kill_and_restart(cluster);
        let rest = cluster.janus("consume jobs --share-group workers --until-end --format %v:%d");
        assert_eq!(rest.run_successfully(), "first:1\nsecond:1\n");
    });
}

#[test]
#[ignore = "slow"]
fn soak_acls_and_quotas_apply_to_a_session_that_is_already_open() {
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "group.share.min.record.lock.duration.ms=1000",
        "allow.everyone.if.no.acl.found=true",
    ];
    with_cluster(&[&SETTINGS[..], &settings].concat(), |cluster| {
        cluster.janus_json("topics create jobs");
        cluster.janus_json("config set group workers share.auto.offset.reset=earliest");
        produce(cluster, &format!("a\nb\n{}\n", "c".repeat(5_000)));
        let mut member = Member::join(cluster);
        assert_eq!(member.next(None), (0, 1));
        let mut accept_while_denied = |resource: &str| {
            let acl = format!("--user * --deny --operation read {resource}");
            cluster.janus_json(&format!("acls add {acl}"));
            let response = member.fetch(Some(0));
            cluster.janus_json(&format!("acls remove {acl} --yes"));
            assert_eq!(acquired(&response), None);
            response
        };
        let response = accept_while_denied("--group workers");
        assert_eq!(ErrorCode::from(response.error_code), ErrorCode::GroupAuthorizationFailed);
        let partition = &accept_while_denied("--topic jobs").responses[0].partitions[0];
        let codes = [partition.error_code, partition.acknowledge_error_code].map(ErrorCode::from);
        assert_eq!(codes, [ErrorCode::TopicAuthorizationFailed; 2]);

        // The member still holds its record, and nothing else was delivered.
        let response = member.fetch(Some(0));
        assert_eq!(response.responses[0].partitions[0].acknowledge_error_code, 0);
        assert_eq!((acquired(&response), response.throttle_time_ms), (Some((1, 1)), 0));
        cluster.janus_json("quotas set --default-user consumer_byte_rate=1000");
        cluster.janus_json("config set group workers share.record.lock.duration.ms=1000");
        let response = member.fetch(Some(1));
        assert!(acquired(&response) == Some((2, 1)) && response.throttle_time_ms > 2_000);
        // The broker reads this ShareFetch only after the quota's throttle time, which is longer
        // than the record lock duration.
        let response = member.fetch(Some(2));
        assert_eq!(response.responses[0].partitions[0].acknowledge_error_code, 0);
    });
}

#[test]
#[ignore = "slow"]
fn soak_dead_letters_need_no_consumer_and_end_with_their_group() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.allow_logged_error("dead_letters_blocked");
        cluster.janus_json("topics create jobs");
        // It fits into either topic only compressed.
        let large = format!("{}\n", "x".repeat(2 << 20));
        let kcat = cluster.kcat("-P -t jobs -z zstd -X message.max.bytes=9000000");
        kcat.input(large.clone()).run_successfully();
        for group in ["kept", "deleted"] {
            cluster.janus_json(&format!(
                "config set group {group} share.auto.offset.reset=earliest \
                 errors.deadletterqueue.topic.name=dlq.jobs errors.deadletterqueue.copy.record.enable=true"
            ));
            let consume = format!("consume jobs --share-group {group} --reject --max 1");
            cluster.janus(&consume).run_successfully();
        }
        kill_and_restart(cluster);
        let names = |status: &Value, group: &str| {
            status.to_string().contains(&format!("{group}\\\", jobs-0"))
        };
        cluster.wait_for_status("blocked letters", |it| names(it, "kept") && names(it, "deleted"));
        cluster.janus_json("groups delete deleted --yes");
        cluster
            .wait_for_status("one blocked group", |it| names(it, "kept") && !names(it, "deleted"));
        cluster
            .janus_json("topics create dlq.jobs --config errors.deadletterqueue.group.enable=true");
        eventually("a lag of 0", || {
            (cluster.janus_json("groups describe kept")["lag"] == 0).then_some(())
        });
        let letters = cluster.janus("consume dlq.jobs --from-beginning --until-end");
        assert!(letters.run_successfully() == large);
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_group_that_has_lost_its_state_is_reported_until_it_is_reset() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.allow_logged_error("has no state");
        cluster.janus_json("topics create jobs");
        produce(cluster, "a\nb\n");
        let mut member = Member::join(cluster);
        cluster.janus_json("topics delete __share_group_state --yes");
        // Another group creates the topic again.
        cluster
            .janus_json("groups reset-offsets other --share --topic jobs --to earliest --execute");
        eventually("an error", || {
            let response = member.fetch(None);
            let code = response.responses.first()?.partitions[0].error_code;
            (code == ErrorCode::UnknownServerError.code()).then_some(())
        });
        let is_reported = |status: &Value| status.to_string().contains("share_state_unavailable");
        cluster.wait_for_status("a stopped queue", is_reported);
        let leave = ShareGroupHeartbeatRequest { member_epoch: -1, ..heartbeat() };
        assert_eq!(call(&mut member.stream, &leave, 1).error_code, 0);
        cluster.janus_json("groups reset-offsets workers --topic jobs --to 1 --execute");
        assert_eq!(member.next(None), (1, 1));
        cluster.wait_for_status("a running queue", |it| !is_reported(it));
    });
}

#[test]
#[ignore = "slow"]
fn soak_ten_times_the_acknowledgements_leave_the_coordinator_no_more_to_hold_or_load() {
    /// Enough for the state topic to be trimmed once.
    const FEW: i64 = 40_000;
    with_cluster(&SETTINGS, |cluster| {
        cluster.janus_json("topics create jobs");
        cluster.janus_json("config set group workers share.auto.offset.reset=earliest");
        let lines = "job\n".repeat(15 * FEW as usize);
        cluster.kcat("-P -t jobs -X batch.num.messages=100").input(lines).run_successfully();
        let [few, many] = [FEW, 10 * FEW].map(|count| {
            let mut member = Member::join(cluster);
            let (mut held, mut most_records, mut previous, mut last_peak) = (None, 0, 0, i64::MAX);
            // The broker is killed when the log is almost as long as before its last trim.
            for done in 1.. {
                held = Some(member.next(held).0);
                if done % 500 == 0 {
                    let records = member.state_records();
                    most_records = most_records.max(records);
                    if records < previous {
                        last_peak = previous;
                    }
                    previous = records;
                    if done >= count && records > last_peak - 1_000 {
                        break;
                    }
                }
            }
            let pid = cluster.status()["brokers"][0]["pid"].as_u64().unwrap();
            let memory = resident_memory(pid, "RssAnon");
            kill_and_restart(cluster);
            let load = eventually("the coordinator's start", || {
                let log: String = cluster.logs().into_iter().map(|(_, log)| log).collect();
                let is_load = |it: &&str| it.contains("__share_group_state-0: loaded");
                let line = log.lines().filter(is_load).nth(usize::from(count > FEW))?;
                Some(line.rsplit_once(" in ")?.1.to_owned())
            });
            print_uncaptured(format!(
                "  {count} acknowledgements: {most_records} records, loaded in {load}; {} kB",
                memory >> 10
            ));
            [most_records as f64, memory as f64]
        });
        assert!(many[0] < 1.2 * few[0] && many[1] < 1.2 * few[1], "{few:?} grew to {many:?}");
    });
}
