//! Holds a chosen request or response in the proxy, so that a fault can strike just before or after
//! that request.

use std::sync::Mutex;
use std::time::Duration;

use kafka::ApiKey;
use tokio::sync::{oneshot, watch};
use util::locks::lock;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The request has not reached the broker.
    Before,
    /// The request has succeeded, and its response has not reached the application.
    After,
}

/// The next request of an API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aim {
    pub side: Side,
    pub api: ApiKey,
    /// If set, only a request for this topic matches.
    pub topic: Option<String>,
}

/// An armed [`Aim`]. It holds the first response that matches, or all requests that do. Dropping it
/// closes their connections in place of passing them on.
#[derive(Debug)]
pub struct Interception {
    receiver: oneshot::Receiver<i32>,
    is_released: watch::Sender<bool>,
}

impl Interception {
    /// Waits until a message is held, and returns the broker that the request was sent to. `None`
    /// if there was none within `limit`.
    pub async fn wait(&mut self, limit: Duration) -> Option<i32> {
        let broker =
            tokio::time::timeout(limit, &mut self.receiver).await.ok().and_then(Result::ok);
        self.is_released.send_replace(broker.is_none());
        broker
    }

    /// Passes the held messages on.
    pub fn release(self) {
        self.is_released.send_replace(true);
    }
}

#[derive(Debug)]
struct ArmedAim {
    aim: Aim,
    /// `None` once a message has matched.
    receiver: Option<oneshot::Sender<i32>>,
    is_released: watch::Receiver<bool>,
}

#[derive(Debug, Default)]
pub(super) struct Aims(Mutex<Vec<ArmedAim>>);

impl Aims {
    pub(super) fn arm(&self, aim: Aim) -> Interception {
        let ((sender, receiver), (release, is_released)) =
            (oneshot::channel(), watch::channel(false));
        lock(&self.0).push(ArmedAim { aim, receiver: Some(sender), is_released });
        Interception { receiver, is_released: release }
    }

    /// Waits while a message is held. Returns whether it may pass.
    pub(super) async fn admit(
        &self,
        side: Side,
        api: ApiKey,
        topics: &[String],
        broker: i32,
    ) -> bool {
        let held = {
            let mut armed = lock(&self.0);
            armed.retain(|it| it.is_released.has_changed().is_ok());
            let matching = armed.iter_mut().find(|it| {
                (it.aim.side, it.aim.api) == (side, api)
                    && it.aim.topic.as_ref().is_none_or(|topic| topics.contains(topic))
                    && (side == Side::Before || it.receiver.is_some())
            });
            matching.map(|it| {
                // Ignore the error: the interception was dropped, which `is_released` reports.
                let _ = it.receiver.take().map(|it| it.send(broker));
                it.is_released.clone()
            })
        };
        match held {
            Some(mut is_released) => is_released.wait_for(|it| *it).await.is_ok(),
            None => true,
        }
    }
}
