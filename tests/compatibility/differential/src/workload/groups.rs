//! Generates group membership requests for the classic protocol, the KIP-848 protocol, and
//! migration between them.
//!
//! Kafka breaks assignment ties by the hash of random member ids. To keep assignments
//! deterministic, a group has at most two members, which share a topic only under the range
//! assignor.

use anyhow::Result;
use kafka::Encoder;
use rand::RngExt;
use serde_json::{Value, json};

use super::{NEVER_MS, Workload, succeeded};
use crate::codec::{byte_string, items, number};
use crate::normalize::CHOSEN_MEMBER;
use crate::session::{Request, TestStep};

pub(super) struct Group {
    /// The probability that a new member uses the classic protocol.
    classic_percent: u32,
    instance_ids: [Option<String>; 2],
    members: [Option<Member>; 2],
    leader: usize,
    /// Whether topics have changed since the group's last ConsumerGroupHeartbeat.
    pub(super) has_stale_topics: bool,
}

#[derive(Clone, Default)]
struct Member {
    id: Value,
    epoch: i64,
    classic: bool,
    assignment: Value,
}

impl Group {
    pub(super) fn new(random: &mut impl RngExt) -> Self {
        Self {
            classic_percent: 50 * random.random_range(0..3),
            instance_ids: [0, 1].map(|it| random.random_bool(0.4).then(|| format!("instance{it}"))),
            members: [None, None],
            leader: 0,
            has_stale_topics: false,
        }
    }
}

impl Workload<'_> {
    pub(super) fn send_random_group_request(&mut self) -> Result<()> {
        let slot = self.pick(&[0, 1]);
        let member = self.group.members[slot].clone();
        let is_mixed = self.group.members[1 - slot].as_ref().is_some_and(|it| !it.classic);
        match (member.map(|it| it.classic), self.random_below(20)) {
            (_, 0..5) => self.send_random_group_admin_request(),
            // Skip a classic member's heartbeat in a KIP-848 group after a topic change: Janus
            // would detect the change while handling it, and Kafka would not.
            (Some(true), 5..8) if is_mixed && self.group.has_stale_topics => Ok(()),
            (_, 5) | (Some(true), 6..8) => {
                let body = self.random_member_fields(slot);
                self.call_with_random_version("Heartbeat", body).map(drop)
            }
            (_, 8) | (Some(true), 9) => self.leave(slot),
            (_, 10) | (Some(true), 11..15) => self.sync(slot),
            (Some(true), _) => self.join(slot),
            (None, _) if self.chance(self.group.classic_percent) => self.join(slot),
            _ => self.consumer_heartbeat(slot),
        }
    }

    /// Creates the group by committing an offset. Letting JoinGroup create it would not be
    /// reproducible: Kafka then makes the group visible only after a delay, and does so even if the
    /// join fails.
    pub(super) fn create_group(&mut self) -> Result<()> {
        let topic = json!({"Name": self.prefixed_name("a"), "Partitions": [{"PartitionIndex": 1}]});
        self.call_with_versions(
            "OffsetCommit",
            2..=9,
            json!({"GroupId": self.prefixed_name("group"), "Topics": [topic]}),
        )
        .map(drop)
    }

    /// Deletes and recreates the group. This is needed after a conversion to the classic protocol,
    /// where Janus and Kafka choose different generation ids.
    fn recreate_group(&mut self) -> Result<()> {
        let group = self.prefixed_name("group");
        self.call_with_versions("ListGroups", 5..=5, json!({}))?;
        for member in std::mem::take(&mut self.group.members).into_iter().flatten() {
            self.call_with_versions(
                "LeaveGroup",
                0..=2,
                json!({"GroupId": group, "MemberId": member.id}),
            )?;
        }
        self.call_with_random_version("DeleteGroups", json!({"GroupsNames": [group]}))?;
        self.create_group()
    }

    /// Returns the group and member fields for an offset commit: randomly those of a group member,
    /// or those of an admin client (generation -1).
    pub(super) fn committer_fields(&mut self) -> Value {
        let slot = self.pick(&[0, 1]);
        if self.chance(if self.group.members[slot].is_some() { 85 } else { 10 }) {
            return self.random_member_fields(slot);
        }
        json!({"GroupId": self.random_group_id(), "GenerationId": -1})
    }

    fn random_group_id(&mut self) -> String {
        self.pick_usual_or_rare(self.prefixed_name("group"), &[self.prefixed_name("other")])
    }

    fn random_member_fields(&mut self, slot: usize) -> Value {
        let Member { id, epoch, .. } = self.group.members[slot].clone().unwrap_or_default();
        let instance = self.group.instance_ids[slot].clone();
        json!({
            "GroupId": self.random_group_id(),
            "MemberId": self.pick_usual_or_rare(id, &[json!(CHOSEN_MEMBER), json!("")]),
            "GenerationId": self.pick_usual_or_rare(epoch, &[epoch - 1, epoch + 1, -1]),
            "GroupInstanceId": self.pick_usual_or_rare(instance, &[None, Some("unknown".into())]),
        })
    }

    fn member_topic(&self, slot: usize) -> String {
        self.prefixed_name(["a", "b"][slot])
    }

    fn encode_embedded_message(&self, schema: &str, value: &Value) -> Result<Value> {
        let mut e = Encoder::new();
        e.i16(1);
        self.session.codec.layout(schema, 1)?.encode(&mut e, value)?;
        Ok(byte_string(&e.finish().to_bytes()))
    }

    fn join_request(&mut self, slot: usize) -> Result<Request> {
        let subscription = json!({"Topics": [self.member_topic(slot)], "UserData": self.pick(&[None, None, Some("x")])});
        let metadata =
            self.encode_embedded_message("ConsumerProtocolSubscription", &subscription)?;
        let instance = self.group.instance_ids[slot].clone();
        let body = json!({
            "GroupId": self.prefixed_name("group"), "GroupInstanceId": instance,
            "MemberId": self.group.members[slot].as_ref().map(|it| &it.id),
            "SessionTimeoutMs": NEVER_MS, "RebalanceTimeoutMs": NEVER_MS,
            "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": metadata}],
        });
        let oldest = if instance.is_some() { 5 } else { 0 };
        Ok(Request { api: "JoinGroup".into(), version: self.random.random_range(oldest..=9), body })
    }

    fn join(&mut self, slot: usize) -> Result<()> {
        let mut request = self.join_request(slot)?;
        let other_is_classic = self.group.members[1 - slot].as_ref().is_some_and(|it| it.classic);
        let body = &mut request.body;
        match self.random_below(40) {
            0 => body["GroupId"] = json!(""),
            1 => body["SessionTimeoutMs"] = json!(self.pick(&[1, i32::MAX])),
            2 => body["Protocols"] = json!([]),
            3 => body["ProtocolType"] = json!(""),
            4 if other_is_classic => body["ProtocolType"] = json!("connect"),
            5 if other_is_classic => body["Protocols"][0]["Name"] = json!("sticky"),
            // Send an unknown member id only if the group is purely classic. A KIP-848 group would
            // accept it as a third member, and the test allows only two.
            6 | 7 if self.group.classic_percent == 100 => body["MemberId"] = json!(CHOSEN_MEMBER),
            // Simulate the restart of a static member, which rejoins with an empty member id.
            8..20 if body["GroupInstanceId"].is_string() => body["MemberId"] = json!(""),
            _ => {}
        }
        let response = self.complete_join(slot, request.clone())?;
        if response["ErrorCode"] == "MEMBER_ID_REQUIRED" {
            request.body["MemberId"] = response["MemberId"].clone();
            self.complete_join(slot, request)?;
        }
        Ok(())
    }

    fn complete_join(&mut self, slot: usize, request: Request) -> Result<Value> {
        if self.execute_and_record(TestStep::BeginJoin(request.clone()))?["Waits"] == true {
            let rejoin = self.join_request(1 - slot)?;
            let response = self.execute_and_record(TestStep::Call(rejoin))?;
            self.on_join_response(1 - slot, &response);
        }
        let response = self.execute_and_record(TestStep::FinishJoin(request))?;
        self.on_join_response(slot, &response);
        Ok(response)
    }

    fn on_join_response(&mut self, slot: usize, response: &Value) {
        if succeeded(response) {
            let (id, epoch) = (response["MemberId"].clone(), number(&response["GenerationId"]));
            if response["Leader"] == id {
                self.group.leader = slot;
            }
            self.group.members[slot] =
                Some(Member { id, epoch, classic: true, ..Member::default() });
        }
    }

    fn sync(&mut self, slot: usize) -> Result<()> {
        let described = self.call_with_random_version(
            "DescribeGroups",
            json!({"Groups": [self.prefixed_name("group")]}),
        )?;
        // During a rebalance, sync as the group leader: any other member would block waiting for
        // it.
        let completing = described["Groups"][0]["GroupState"] == "CompletingRebalance";
        let mut body = self.random_member_fields(if completing { self.group.leader } else { slot });
        let mut assignments = Vec::new();
        for (slot, member) in self.group.members.iter().enumerate() {
            let partitions = json!({"Topic": self.member_topic(slot), "Partitions": [0, 1]});
            let bytes = self.encode_embedded_message(
                "ConsumerProtocolAssignment",
                &json!({"AssignedPartitions": [partitions]}),
            )?;
            assignments
                .extend(member.as_ref().map(|it| json!({"MemberId": it.id, "Assignment": bytes})));
        }
        body["Assignments"] = self.pick_usual_or_rare(assignments, &[Vec::new()]).into();
        body["ProtocolType"] =
            self.pick_usual_or_rare(json!("consumer"), &[json!("connect"), json!(null)]);
        body["ProtocolName"] =
            self.pick_usual_or_rare(json!("range"), &[json!("sticky"), json!(null)]);
        self.call_with_random_version("SyncGroup", body).map(drop)
    }

    fn leave(&mut self, slot: usize) -> Result<()> {
        let it = self.random_member_fields(slot);
        let body = json!({
            "GroupId": self.pick_usual_or_rare(it["GroupId"].clone(), &[json!("")]), "MemberId": it["MemberId"],
            "Members": [{"MemberId": it["MemberId"], "GroupInstanceId": it["GroupInstanceId"]}],
        });
        self.call_with_random_version("LeaveGroup", body)?;
        self.forget_removed_members()
    }

    fn forget_removed_members(&mut self) -> Result<()> {
        let group = self.prefixed_name("group");
        let mut described =
            self.call_with_random_version("ConsumerGroupDescribe", json!({"GroupIds": [group]}))?;
        if !succeeded(&described["Groups"][0]) {
            if self.group.members.iter().flatten().any(|it| !it.classic) {
                return self.recreate_group();
            }
            described =
                self.call_with_random_version("DescribeGroups", json!({"Groups": [group]}))?;
        }
        let present = items(&described["Groups"][0]["Members"]);
        for member in &mut self.group.members {
            member.take_if(|member| !present.iter().any(|it| it["MemberId"] == member.id));
        }
        Ok(())
    }

    fn consumer_heartbeat_request(&mut self, slot: usize, member: &Member) -> Value {
        let shared = self.group.classic_percent == 0;
        let instance = self.group.instance_ids[slot].clone();
        let epoch = if member.epoch <= 0 {
            self.pick_usual_or_rare(0, &[1, -1])
        } else if self.chance(25) {
            self.pick(&[0, -1, -1, -2, -3, member.epoch - 1, member.epoch + 1])
        } else {
            member.epoch
        };
        let mut body = json!({
            "GroupId": self.prefixed_name("group"), "MemberId": member.id, "MemberEpoch": epoch,
            "InstanceId": instance, "TopicPartitions": self.chance(75).then_some(&member.assignment),
        });
        if epoch == 0 || self.chance(20) {
            let topics = self.pick(&[&["a"][..], &["a", "b"], &["b", "c"]]);
            let topics = topics.iter().map(|it| self.prefixed_name(it)).collect();
            body["SubscribedTopicNames"] =
                if shared { topics } else { json!([self.member_topic(slot)]) };
            body["ServerAssignor"] = json!(shared.then_some("range"));
            body["RebalanceTimeoutMs"] = json!(NEVER_MS);
        }
        if epoch == 0 {
            body["RackId"] = json!(["rack0", "rack1"][slot]);
            body["TopicPartitions"] = json!([]);
            if member.id.is_null() || instance.is_some() {
                body["MemberId"] = json!(format!("{CHOSEN_MEMBER}{slot}-{}", self.steps.len()));
            }
        }
        match self.random_below(60) {
            0 => body["GroupId"] = json!(""),
            1 => body["InstanceId"] = json!(""),
            2 => body["RackId"] = json!(""),
            3 => body["ServerAssignor"] = json!("unknown"),
            4 => body["SubscribedTopicRegex"] = json!("("),
            5 => body["SubscribedTopicNames"] = json!(null),
            6 => body["RebalanceTimeoutMs"] = json!(-1),
            7 => body["TopicPartitions"] = json!(null),
            8 if epoch != 0 => body["MemberId"] = json!(CHOSEN_MEMBER),
            9 if epoch != 0 => body["InstanceId"] = json!("unknown"),
            _ => {}
        }
        body
    }

    fn consumer_heartbeat(&mut self, slot: usize) -> Result<()> {
        let mut member = self.group.members[slot].clone().unwrap_or_default();
        let body = self.consumer_heartbeat_request(slot, &member);
        let response = self.call_with_random_version("ConsumerGroupHeartbeat", body)?;
        if succeeded(&response) {
            (member.id, member.epoch) =
                (response["MemberId"].clone(), number(&response["MemberEpoch"]));
            if let Some(assignment) = response["Assignment"].get("TopicPartitions") {
                member.assignment = assignment.clone();
            }
            self.group.has_stale_topics &= member.epoch < 0;
            self.group.members[slot] = Some(member);
            if response["MemberEpoch"] == -1 {
                self.forget_removed_members()?;
            }
        }
        Ok(())
    }

    fn send_random_group_admin_request(&mut self) -> Result<()> {
        let groups = self.random_array(|w| json!(w.random_group_id()));
        let operations = self.chance(30);
        let (api, body) = match self.random_below(7) {
            0 | 1 => (
                "DescribeGroups",
                json!({"Groups": groups, "IncludeAuthorizedOperations": operations}),
            ),
            2 | 3 => (
                "ConsumerGroupDescribe",
                json!({"GroupIds": groups, "IncludeAuthorizedOperations": operations}),
            ),
            4 => ("DeleteGroups", json!({"GroupsNames": groups})),
            5 => {
                let (key, kind) = (
                    self.pick_usual_or_rare(self.prefixed_name("group"), &[String::new()]),
                    self.random_below(2),
                );
                let kind = self.pick_usual_or_rare(kind, &[9]);
                ("FindCoordinator", json!({"Key": key, "CoordinatorKeys": groups, "KeyType": kind}))
            }
            _ => {
                let states =
                    self.pick(&[&[][..], &[], &["Stable"], &["empty", "Reconciling"], &["x"]]);
                let types = self.pick(&[&[][..], &[], &["Classic"], &["consumer"], &["x"]]);
                ("ListGroups", json!({"StatesFilter": states, "TypesFilter": types}))
            }
        };
        self.call_with_random_version(api, body)?;
        if api == "DeleteGroups" { self.create_group() } else { Ok(()) }
    }
}
