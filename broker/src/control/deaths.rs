//! Tracks brokers that have just failed or may have, to decide what Metadata responses report about
//! them and when.
//!
//! Clients lose their connections as soon as a broker dies, and immediately refresh their metadata.
//! At that moment the image still lists the dead broker as leader, and a client that receives it
//! does not refresh again for about a second. Responses that contain leaders therefore wait briefly
//! for the controller to fence a broker whose connections broke.
//!
//! Once fenced, the broker leads no partition, but responses still list it briefly. librdkafka
//! (2.12) drops all state for a broker that is missing from a response, including the new leaders
//! of that broker's partitions, and looks them up again only a second later, if at all. The same
//! applies to a restarted broker that is still fenced. A broker that has just started also lists
//! the other fenced brokers, because it does not know how long they have been down.

use std::collections::BTreeMap;
use std::time::Duration;

use metadata::{BrokerId, ClusterImage};
use tokio::time::Instant;

/// How long a response waits for a suspected broker to be fenced. A broker whose exit is detected
/// is fenced within tens of milliseconds; after a brief network failure no update arrives at all.
pub(super) const FENCING_TIMEOUT: Duration = Duration::from_millis(300);
/// How long responses still list a broker after it is fenced.
const LISTED_AFTER_FENCING: Duration = Duration::from_secs(3);

/// Suspected and recently fenced brokers. Each entry applies to one broker epoch.
#[derive(Debug, Default)]
pub(super) struct SuspectedAndFencedBrokers {
    /// The deadline until which responses wait for each suspected broker to be fenced.
    suspected: BTreeMap<BrokerId, (i64, Instant)>,
    /// The deadline until which responses still list each fenced broker.
    recently_fenced: BTreeMap<BrokerId, (i64, Instant)>,
    /// The number of open connections from each broker.
    inbound: BTreeMap<BrokerId, usize>,
}

impl SuspectedAndFencedBrokers {
    /// Marks broker `id` as possibly dead, because a connection to or from it broke. Metadata
    /// responses then wait briefly for it to be fenced, at most once per broker epoch.
    pub(super) fn suspect(&mut self, id: BrokerId, image: &ClusterImage, now: Instant) {
        let Some(broker) = image.brokers.get(&id).filter(|broker| !broker.fenced) else { return };
        let suspected = self.suspected.get(&id).map(|(epoch, _)| *epoch);
        if suspected != Some(broker.epoch) {
            self.suspected.insert(id, (broker.epoch, now + FENCING_TIMEOUT));
        }
    }

    /// Stops treating broker `id` as possibly dead, because it has connected or reconnected.
    pub(super) fn on_connected(&mut self, id: BrokerId) {
        self.suspected.remove(&id);
    }

    pub(super) fn on_inbound_opened(&mut self, id: BrokerId) {
        *self.inbound.entry(id).or_default() += 1;
        self.on_connected(id);
    }

    /// Suspects broker `id` if this was its last connection. A running broker also closes
    /// connections, such as those on which it compared logs.
    pub(super) fn on_inbound_closed(&mut self, id: BrokerId, image: &ClusterImage, now: Instant) {
        match self.inbound.get_mut(&id) {
            Some(open @ 2..) => *open -= 1,
            _ => {
                self.inbound.remove(&id);
                self.suspect(id, image, now);
            }
        }
    }

    /// Records the brokers that were newly fenced between two metadata images. Metadata responses
    /// keep listing such a broker briefly if it was unfenced in `before`, or if it has restarted
    /// and hosts partitions.
    pub(super) fn on_image_change(
        &mut self,
        before: &ClusterImage,
        after: &ClusterImage,
        now: Instant,
    ) {
        if before.brokers.ptr_eq(&after.brokers) {
            return;
        }
        self.recently_fenced.retain(|_, (_, until)| *until > now);
        for (id, current) in after.brokers.iter().filter(|(_, broker)| broker.fenced) {
            let previous = before.brokers.get(id);
            let was_unfenced = previous.is_some_and(|previous| !previous.fenced);
            let restarted = previous.is_none_or(|previous| previous.epoch != current.epoch);
            let hosts_partitions =
                after.by_broker.get(id).is_some_and(|replicas| !replicas.is_empty());
            if was_unfenced || restarted && hosts_partitions {
                self.recently_fenced.insert(*id, (current.epoch, now + LISTED_AFTER_FENCING));
            }
        }
    }

    /// Until when to delay a response so that the controller can fence the brokers suspected to be
    /// dead. `None` if there is no such broker to wait for.
    pub(super) fn fencing_deadline(
        &mut self,
        image: &ClusterImage,
        now: Instant,
    ) -> Option<Instant> {
        self.suspected.retain(|id, (epoch, until)| {
            let broker = image.brokers.get(id);
            *until > now && broker.is_some_and(|it| it.epoch == *epoch && !it.fenced)
        });
        self.suspected.values().map(|(_, until)| *until).max()
    }

    /// Whether the broker was fenced so recently that clients may still consider it alive.
    pub(super) fn is_recently_fenced(&self, id: BrokerId, broker_epoch: i64, now: Instant) -> bool {
        let recently_fenced = self.recently_fenced.get(&id);
        recently_fenced.is_some_and(|(epoch, until)| *epoch == broker_epoch && *until > now)
    }
}

#[cfg(test)]
mod tests {
    use metadata::contract::broker;
    use metadata::{Broker, Record};

    use super::*;

    fn image(epoch: i64, fenced: bool) -> ClusterImage {
        ClusterImage::from_records(&[Record::Broker(Broker { fenced, ..broker(1, epoch) })])
    }

    #[test]
    fn a_suspicion_ends_on_a_broker_change_or_a_timeout() {
        let now = Instant::now();
        let suspicious = || {
            let mut failures = SuspectedAndFencedBrokers::default();
            failures.suspect(1, &image(7, false), now);
            failures.suspect(2, &image(7, false), now);
            failures
        };
        assert_eq!(
            suspicious().fencing_deadline(&image(7, false), now),
            Some(now + FENCING_TIMEOUT)
        );
        assert_eq!(suspicious().fencing_deadline(&image(7, true), now), None, "it is fenced");
        assert_eq!(
            suspicious().fencing_deadline(&image(8, false), now),
            None,
            "it is another process"
        );
        assert_eq!(
            suspicious().fencing_deadline(&image(7, false), now + FENCING_TIMEOUT),
            None,
            "no news came"
        );
        let mut connected = suspicious();
        connected.on_connected(1);
        assert_eq!(connected.fencing_deadline(&image(7, false), now), None, "it is there again");
    }

    #[test]
    fn a_repeated_suspicion_does_not_extend_the_wait() {
        let now = Instant::now();
        let mut failures = SuspectedAndFencedBrokers::default();
        failures.suspect(1, &image(7, false), now);
        failures.suspect(1, &image(7, false), now + FENCING_TIMEOUT / 2);
        assert_eq!(failures.fencing_deadline(&image(7, false), now), Some(now + FENCING_TIMEOUT));
    }

    #[test]
    fn a_fenced_broker_stays_listed_for_a_while() {
        let now = Instant::now();
        let mut failures = SuspectedAndFencedBrokers::default();
        failures.on_image_change(&image(7, false), &image(7, true), now);
        assert!(failures.is_recently_fenced(1, 7, now));
        assert!(!failures.is_recently_fenced(1, 7, now + LISTED_AFTER_FENCING), "that is long ago");
        assert!(!failures.is_recently_fenced(1, 8, now), "that is another process");
    }

    #[test]
    fn a_restarted_broker_is_listed_before_it_is_unfenced() {
        let now = Instant::now();
        let hosting = |epoch| {
            let mut image = image(epoch, true);
            let hosted = [metadata::TopicPartition::new("orders", 0)];
            image.by_broker.insert(1, hosted.into_iter().collect());
            image
        };
        let mut failures = SuspectedAndFencedBrokers::default();
        failures.on_image_change(&hosting(7), &hosting(8), now);
        assert!(failures.is_recently_fenced(1, 8, now));
        failures.on_image_change(&hosting(8), &hosting(8), now + LISTED_AFTER_FENCING / 2);
        assert!(!failures.is_recently_fenced(1, 8, now + LISTED_AFTER_FENCING), "that is no news");
        let mut started = SuspectedAndFencedBrokers::default();
        started.on_image_change(&ClusterImage::default(), &hosting(7), now);
        assert!(started.is_recently_fenced(1, 7, now), "who knows since when it is away");
        let mut new = SuspectedAndFencedBrokers::default();
        new.on_image_change(&ClusterImage::default(), &image(7, true), now);
        assert!(!new.is_recently_fenced(1, 7, now), "nobody has used it yet");
    }

    #[test]
    fn a_broker_is_suspected_only_when_its_last_connection_closes() {
        let image = ClusterImage::from_records(&[Record::Broker(broker(2, 1))]);
        let (mut brokers, now) = (SuspectedAndFencedBrokers::default(), Instant::now());
        (0..2).for_each(|_| brokers.on_inbound_opened(2));
        brokers.on_inbound_closed(2, &image, now);
        assert_eq!(brokers.fencing_deadline(&image, now), None);
        brokers.on_inbound_closed(2, &image, now);
        assert_eq!(brokers.fencing_deadline(&image, now), Some(now + FENCING_TIMEOUT));
    }
}
