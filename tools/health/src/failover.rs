//! Repeats a health check after a short delay if a leader failover is in progress, so that the
//! cluster is not reported as failing.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

use crate::Health;
use crate::status::{BrokerState, Status};

/// The delay before a second health check, long enough to move leadership off a killed broker.
const GRACE: Duration = Duration::from_millis(300);

pub(crate) trait StatusSource {
    async fn sample(&mut self) -> Result<Status>;
}

/// Checks the cluster status, and checks again after a delay if a failed partition leader is about
/// to be replaced.
pub(crate) async fn status_rechecking_during_failover(
    cluster: &mut impl StatusSource,
) -> Result<Status> {
    let start = Instant::now();
    let status = cluster.sample().await?;
    let is_failing_over = status.health == Health::Failing
        && status.controller.is_some()
        && status.brokers.iter().any(|it| it.state == BrokerState::Down && it.leaders > 0);
    if !is_failing_over || start.elapsed() > GRACE {
        return Ok(status);
    }
    sleep(GRACE).await;
    cluster.sample().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{ActiveController, BrokerStatus};

    struct Failover {
        ends_at: Instant,
        controller: Option<ActiveController>,
    }

    impl StatusSource for Failover {
        async fn sample(&mut self) -> Result<Status> {
            let (health, leaders) = match Instant::now() < self.ends_at {
                true => (Health::Failing, 1),
                false => (Health::Degraded, 0),
            };
            let brokers =
                vec![BrokerStatus { state: BrokerState::Down, leaders, ..Default::default() }];
            Ok(Status { health, brokers, controller: self.controller, ..Default::default() })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_failover_that_outlasts_the_grace_period_is_failing() {
        let active = Some(ActiveController { id: 101, epoch: 1 });
        for (failover_ms, controller, expected) in [
            (0, active, (Health::Degraded, 0)),
            (299, active, (Health::Degraded, 300)),
            (301, active, (Health::Failing, 300)),
            (299, None, (Health::Failing, 0)),
        ] {
            let start = Instant::now();
            let ends_at = start + Duration::from_millis(failover_ms);
            let status = status_rechecking_during_failover(&mut Failover { ends_at, controller })
                .await
                .unwrap();
            assert_eq!((status.health, start.elapsed().as_millis()), expected);
        }
    }
}
