//! Replication throttles (KIP-73): rate limits for the listed replicas while they are out of the
//! ISR.
//!
//! Unlike in Kafka, replicas in the ISR do not use up the rate, so producers cannot starve a
//! reassignment. While healing or balancing is enabled, a broker also throttles every other replica
//! that a reassignment is adding to it. The rate that was set for a move never applies to an adding
//! replica whose partition needs healing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use config::{DynamicSettings, setting};
use kafka::PartitionId;
use metadata::healing::FencingTimes;
use metadata::healing::throttles::{self, LISTS};
use metadata::{
    BrokerId, ClusterImage, ConfigResource, Partition, Record, ReplicaState, TopicPartition,
    healing,
};
use security::{RateLimit, TokenBuckets};
use util::locks::lock;

use crate::clock::monotonic_ms;

/// The burst size of the replication throttle, as a duration. One read may transfer the bytes that
/// the rate allows in this time, or one batch if that is larger.
const BURST: Duration = Duration::from_millis(100);
/// The longest wait before the throttle is checked again, so that a new rate takes effect soon.
const DELAY_MAX: Duration = Duration::from_millis(500);

pub(super) const FOLLOWER_THROTTLES: usize = 2;

/// The limits on what this broker sends as a leader and receives as a follower.
#[derive(Default)]
pub struct Throttles {
    pub leader: ReplicationThrottle,
    /// The throttle of the listed replicas, and that of the other adding replicas. The first that
    /// applies to a replica counts.
    pub followers: [ReplicationThrottle; FOLLOWER_THROTTLES],
    limits_automatic_moves: AtomicBool,
    fencing: Mutex<FencingTimes>,
}

#[derive(Default)]
pub struct ReplicationThrottle {
    /// The replicas that are throttled, or `None` if there are none.
    scope: ArcSwapOption<ThrottleScope>,
    used: TokenBuckets<()>,
}

struct ThrottleScope {
    limit: RateLimit,
    /// The throttled partitions of each topic. `None` means all of the topic's partitions.
    topics: BTreeMap<Arc<str>, Option<BTreeSet<i32>>>,
    /// Whether replicas that a reassignment is adding are throttled even if `topics` omits them.
    covers_adding: bool,
    /// Set if the rate is that of a move and healing is enabled: for each fenced broker, the time from
    /// which healing replaces its replicas.
    lost_from: Option<BTreeMap<BrokerId, Duration>>,
}

impl Throttles {
    pub(super) fn configure(&self, settings: &DynamicSettings, image: &ClusterImage) {
        let me = settings.node_id();
        let moves =
            settings.get(setting!(healing::ENABLE)) || settings.get(setting!(healing::BALANCING));
        self.limits_automatic_moves.store(moves, Relaxed);
        let is_adding = moves && image.partitions_on(me).any(|it| it.adding_replicas.contains(&me));
        let (has_rates_of_a_move, now) = (has_rates_of_a_move(image, me), now());
        let mut fencing = lock(&self.fencing);
        fencing.observe(image, now);
        let lost_from =
            (has_rates_of_a_move && settings.get(setting!(healing::ENABLE))).then(|| {
                let delay_ms: i64 = settings.get(setting!("janus.healing.delay.ms"));
                let delay = Duration::from_millis(delay_ms.unsigned_abs());
                let fenced = fencing.durations(now).into_iter();
                BTreeMap::from_iter(fenced.map(|(id, it)| (id, now + delay.saturating_sub(it))))
            });
        let of_listed = |key, rate| {
            let scope = ThrottleScope::of_listed(image, me, key, rate)?;
            Some(ThrottleScope { lost_from: lost_from.clone(), ..scope })
        };
        let leader = settings.get(setting!("leader.replication.throttled.rate"));
        self.leader.set_scope(of_listed(LISTS[0], leader));
        let follower = settings.get(setting!("follower.replication.throttled.rate"));
        let mut listed = of_listed(LISTS[1], follower);
        let mut adding = None;
        // A standing rate also limits the adding replicas. One that was set for a move does not,
        // because a slow voluntary move would hold up healing.
        match listed.as_mut().filter(|_| is_adding && !has_rates_of_a_move) {
            Some(standing) => standing.covers_adding = true,
            None if is_adding => {
                let rate = settings.get(setting!("janus.healing.throttled.rate"));
                let limit = RateLimit::new(rate as f64, BURST);
                adding = Some(ThrottleScope {
                    limit,
                    topics: BTreeMap::new(),
                    covers_adding: true,
                    lost_from: None,
                });
            }
            None => {}
        }
        self.followers[0].set_scope(listed);
        self.followers[1].set_scope(adding);
    }

    /// Whether healing or balancing is enabled on this broker.
    pub fn limits_automatic_moves(&self) -> bool {
        self.limits_automatic_moves.load(Relaxed)
    }

    /// Whether `records` may require the throttles to be reconfigured. With healing or balancing,
    /// a follower throttle turns on with the first reassignment to this broker, and off when the
    /// last one completes. A change of a broker starts or ends the delay of healing.
    pub(super) fn is_affected_by(&self, records: &[Record], me: BrokerId) -> bool {
        let matters = |it: &Record| match it {
            Record::Partition(it) => it.adding_replicas.contains(&me),
            other => matches!(other, Record::Broker(_)),
        };
        self.limits_automatic_moves()
            && (self.followers.iter().any(ReplicationThrottle::is_configured)
                || records.iter().any(matters))
    }
}

/// Whether a tool set this broker's rates for particular replicas.
fn has_rates_of_a_move(image: &ClusterImage, me: BrokerId) -> bool {
    image.configs.iter().any(|(resource, values)| match resource {
        ConfigResource::Broker(id) => *id == me && values.contains_key(throttles::REPLACED_RATES),
        _ => LISTS.iter().flat_map(|key| throttles::entries(values, key)).any(|it| it.1 == me),
    })
}

impl ThrottleScope {
    /// The replicas that the topic setting `key` lists, or `None` if `rate` is unlimited.
    fn of_listed(image: &ClusterImage, me: BrokerId, key: &str, rate: i64) -> Option<Self> {
        let topics = image.configs.iter().filter_map(|(resource, values)| {
            let ConfigResource::Topic(topic) = resource else { return None };
            let own = throttles::entries(values, key).filter(|it| it.1 == me).map(|it| it.0);
            let lists_all = values.get(key)?.trim() == "*";
            Some((topic.clone(), (!lists_all).then(|| own.collect())))
        });
        (rate != i64::MAX).then(|| Self {
            limit: RateLimit::new(rate as f64, BURST),
            topics: topics.collect(),
            covers_adding: false,
            lost_from: None,
        })
    }

    /// Whether an adding replica is exempt, because its partition has a replica that healing would
    /// replace.
    fn exempts(&self, partition: &Partition, follower: BrokerId) -> bool {
        let Some(lost_from) = &self.lost_from else { return false };
        let is_lost = |id: &BrokerId| {
            !partition.adding_replicas.contains(id)
                && (partition.replica_state(*id) != ReplicaState::Online
                    || lost_from.get(id).is_some_and(|it| *it <= now()))
        };
        partition.adding_replicas.contains(&follower) && partition.replicas.iter().any(is_lost)
    }
}

impl ReplicationThrottle {
    fn set_scope(&self, scope: Option<ThrottleScope>) {
        self.scope.store(scope.map(Arc::new));
    }

    /// Whether any replica may be throttled.
    pub fn is_configured(&self) -> bool {
        self.scope.load().is_some()
    }

    /// Whether a replica that is throttled now may become exempt without a change of the metadata.
    pub(super) fn may_exempt(&self) -> bool {
        self.scope
            .load()
            .as_ref()
            .and_then(|it| it.lost_from.as_ref())
            .is_some_and(|it| !it.is_empty())
    }

    /// Whether the transfer of a partition to `follower` is throttled.
    pub fn applies(&self, image: &ClusterImage, id: &TopicPartition, follower: BrokerId) -> bool {
        let scope = self.scope.load();
        let listed = scope.as_ref().and_then(|it| it.topics.get(&id.topic));
        let is_listed =
            listed.is_some_and(|it| it.as_ref().is_none_or(|it| it.contains(&id.partition)));
        (is_listed || scope.as_ref().is_some_and(|it| it.covers_adding))
            && image.partitions.get(id).is_some_and(|it| {
                !it.isr.contains(&follower)
                    && (is_listed || it.adding_replicas.contains(&follower))
                    && scope.as_ref().is_some_and(|scope| !scope.exempts(it, follower))
            })
    }

    /// How many bytes may be read now, or how long to wait.
    pub fn allowance(&self) -> Result<usize, Duration> {
        let Some(limit) = self.limit() else { return Ok(usize::MAX) };
        match self.used.charge(&(), limit, 0.0, now()) {
            Duration::ZERO => Ok((limit.capacity() as usize).max(1)),
            delay => Err(delay.min(DELAY_MAX)),
        }
    }

    pub fn record_bytes(&self, bytes: usize) {
        if let Some(limit) = self.limit() {
            self.used.charge(&(), limit, bytes as f64, now());
        }
    }

    fn limit(&self) -> Option<RateLimit> {
        self.scope.load().as_ref().map(|it| it.limit)
    }
}

fn now() -> Duration {
    Duration::from_millis(monotonic_ms().unsigned_abs())
}

/// The followed partitions that wait for the throttle, in FIFO order and without duplicates.
#[derive(Default)]
pub(super) struct ThrottleQueue {
    order: VecDeque<PartitionId>,
    members: BTreeSet<PartitionId>,
}

impl ThrottleQueue {
    pub(super) fn push(&mut self, key: PartitionId) {
        if self.members.insert(key) {
            self.order.push_back(key);
        }
    }

    pub(super) fn pop(&mut self) -> Option<PartitionId> {
        let key = self.order.pop_front()?;
        self.members.remove(&key);
        Some(key)
    }

    /// Removes and returns the partitions that `is_done` selects.
    pub(super) fn take_if(&mut self, is_done: impl Fn(&PartitionId) -> bool) -> Vec<PartitionId> {
        let taken = Vec::from_iter(self.members.extract_if(.., is_done));
        self.order.retain(|it| self.members.contains(it));
        taken
    }

    pub(super) fn contains(&self, key: &PartitionId) -> bool {
        self.members.contains(key)
    }

    pub(super) fn first(&self) -> Option<PartitionId> {
        self.order.front().copied()
    }
}

#[cfg(test)]
mod tests {
    use metadata::{Config, contract};

    use super::*;

    fn configured_throttles(rate: &str, replicas: &str) -> (Throttles, ClusterImage) {
        let text = format!("node.id=1\nleader.replication.throttled.rate={rate}");
        let settings = config::Settings::from_text(&text, "test", &[]).unwrap();
        let settings = settings.with_dynamic(&Default::default(), &Default::default());
        let mut image = ClusterImage::default();
        for index in 0..2 {
            let partition = contract::partition("orders", index, &[1, 2, 3]);
            image.apply(&Record::from(Partition { isr: vec![1, 2].into(), ..partition }));
        }
        let values = [("leader.replication.throttled.replicas".into(), replicas.into())].into();
        let resource = ConfigResource::Topic("orders".into());
        image.apply(&Record::Config(Config { resource, values }));
        let throttles = Throttles::default();
        throttles.configure(&settings, &image);
        (throttles, image)
    }

    #[test]
    fn only_listed_replicas_outside_the_isr_are_throttled() {
        let throttled = |rate, replicas, follower| {
            let (throttles, image) = configured_throttles(rate, replicas);
            assert!(!throttles.followers.iter().any(ReplicationThrottle::is_configured));
            let id = |index| TopicPartition::new("orders", index);
            [0, 1].map(|index| throttles.leader.applies(&image, &id(index), follower))
        };
        assert_eq!(throttled("1000", "*", 3), [true, true]);
        assert_eq!(throttled("1000", "*", 2), [false, false]);
        assert_eq!(throttled("1000", "0:2, 1:1", 3), [false, true]);
        assert_eq!(throttled("1000", "", 3), [false, false]);
        assert_eq!(throttled("9223372036854775807", "*", 3), [false, false]);
    }

    #[test]
    fn self_healing_throttles_a_replica_while_it_is_being_added() {
        let text = "node.id=3\njanus.healing.enable=true\njanus.healing.throttled.rate=1000";
        let settings = config::Settings::from_text(text, "test", &[]).unwrap();
        let settings = settings.with_dynamic(&Default::default(), &Default::default());
        let (throttles, mut image) = configured_throttles("1000", "");
        throttles.configure(&settings, &image);
        let id = |index| TopicPartition::new("orders", index);
        for (adding, allowance) in [(vec![3], 100), (vec![], usize::MAX)] {
            let expected = [!adding.is_empty(), false];
            let records = [Record::from(Partition {
                adding_replicas: adding.into(),
                ..(*image.partitions[&id(0)]).clone()
            })];
            image.apply(&records[0]);
            assert!(throttles.is_affected_by(&records, 3));
            throttles.configure(&settings, &image);
            let throttle = &throttles.followers[1];
            assert_eq!([0, 1].map(|it| throttle.applies(&image, &id(it), 3)), expected);
            assert_eq!(throttle.allowance(), Ok(allowance));
        }
    }

    #[test]
    fn only_a_standing_rate_replaces_that_of_healing() {
        let text = "node.id=3\njanus.healing.enable=true\njanus.healing.throttled.rate=9000\n\
                    follower.replication.throttled.rate=1000";
        let settings = config::Settings::from_text(text, "test", &[]).unwrap();
        let settings = settings.with_dynamic(&Default::default(), &Default::default());
        for (replicas, allowance) in [("", 100), ("*", 100), ("1:3", 900)] {
            let (throttles, mut image) = configured_throttles("1000", replicas);
            let id = TopicPartition::new("orders", 0);
            let adding_replicas = vec![3].into();
            image.apply(&Partition { adding_replicas, ..(*image.partitions[&id]).clone() }.into());
            throttles.configure(&settings, &image);
            let throttle = throttles.followers.iter().find(|it| it.applies(&image, &id, 3));
            assert_eq!(throttle.unwrap().allowance(), Ok(allowance), "{replicas}");
        }
    }

    #[test]
    fn the_rate_of_a_move_does_not_apply_once_a_replica_is_due_for_healing() {
        for (delay_ms, fenced, is_throttled) in
            [(0, false, true), (60_000, true, true), (0, true, false)]
        {
            let text = format!(
                "node.id=1\njanus.healing.enable=true\njanus.healing.delay.ms={delay_ms}\n\
                 leader.replication.throttled.rate=1000"
            );
            let settings = config::Settings::from_text(&text, "test", &[]).unwrap();
            let settings = settings.with_dynamic(&Default::default(), &Default::default());
            let (_, mut image) = configured_throttles("1000", "0:1");
            for id in 1..=3 {
                let fenced = fenced && id == 2;
                image
                    .apply(&Record::Broker(metadata::Broker { fenced, ..contract::broker(id, 1) }));
            }
            let (id, throttles) = (TopicPartition::new("orders", 0), Throttles::default());
            let adding_replicas = vec![3].into();
            image.apply(&Partition { adding_replicas, ..(*image.partitions[&id]).clone() }.into());
            throttles.configure(&settings, &image);
            assert_eq!(throttles.leader.applies(&image, &id, 3), is_throttled);
        }
    }

    #[test]
    fn a_read_beyond_the_rate_delays_the_next_one() {
        let (throttles, _) = configured_throttles("1000", "*");
        assert_eq!(throttles.leader.allowance(), Ok(100));
        throttles.leader.record_bytes(1_000_000);
        assert_eq!(throttles.leader.allowance(), Err(DELAY_MAX));
    }
}
