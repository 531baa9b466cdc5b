//! The timers of the ZooKeeper client library, implemented on tokio.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::time::{Sleep, sleep_until};

/// A future that resolves at its deadline and, if it has a period, again after each period. It
/// yields the deadline that was reached.
#[derive(Debug)]
pub struct Timer {
    when: Option<Instant>,
    period: Option<Duration>,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Timer {
    pub fn never() -> Self {
        Self { when: None, period: None, sleep: None }
    }

    pub fn at(when: Instant) -> Self {
        Self { when: Some(when), period: None, sleep: None }
    }

    /// A duration that overflows the clock, such as `Duration::MAX`, never elapses.
    pub fn after(duration: Duration) -> Self {
        Self { when: Instant::now().checked_add(duration), period: None, sleep: None }
    }

    pub fn interval(period: Duration) -> Self {
        Self { period: Some(period), ..Self::after(period) }
    }
}

impl Future for Timer {
    type Output = Instant;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Instant> {
        let this = self.get_mut();
        let Some(when) = this.when else { return Poll::Pending };
        let sleep = this.sleep.get_or_insert_with(|| Box::pin(sleep_until(when.into())));
        ready!(sleep.as_mut().poll(context));
        this.when = this.period.and_then(|period| when.checked_add(period));
        if let Some(next) = this.when {
            sleep.as_mut().reset(next.into());
        }
        Poll::Ready(when)
    }
}
