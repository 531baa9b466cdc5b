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

/// Where a held request came from, and where it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub instance: usize,
    pub broker: i32,
}

/// What decides whether an [`Aim`] matches a request.
pub(super) struct Subject {
    pub api: ApiKey,
    pub topics: Vec<String>,
    /// Whether it has acknowledgements of a share group, which a ShareFetch request may also carry.
    pub acknowledges: bool,
}

/// An armed [`Aim`]. It holds the first response that matches, or all matching requests of the
/// instance that sends the first. Dropping it
/// closes their connections in place of passing them on.
#[derive(Debug)]
pub struct Interception {
    receiver: oneshot::Receiver<Route>,
    is_released: watch::Sender<bool>,
}

impl Interception {
    /// Waits until a message is held, and returns its route. `None` if there was none within `limit`.
    pub async fn wait(&mut self, limit: Duration) -> Option<Route> {
        let route = tokio::time::timeout(limit, &mut self.receiver).await.ok().and_then(Result::ok);
        self.is_released.send_replace(route.is_none());
        route
    }

    /// Passes the held messages on.
    pub fn release(self) {
        self.is_released.send_replace(true);
    }
}

#[derive(Debug)]
struct ArmedAim {
    aim: Aim,
    /// The instance whose message has matched.
    instance: Option<usize>,
    /// `None` once a message has matched.
    receiver: Option<oneshot::Sender<Route>>,
    is_released: watch::Receiver<bool>,
}

#[derive(Debug, Default)]
pub(super) struct Aims(Mutex<Vec<ArmedAim>>);

impl Aims {
    pub(super) fn arm(&self, aim: Aim) -> Interception {
        let ((sender, receiver), (release, is_released)) =
            (oneshot::channel(), watch::channel(false));
        lock(&self.0).push(ArmedAim { aim, instance: None, receiver: Some(sender), is_released });
        Interception { receiver, is_released: release }
    }

    /// Waits while a message is held. Returns whether it may pass.
    pub(super) async fn admit(&self, side: Side, subject: &Subject, route: Route) -> bool {
        let held = {
            let mut armed = lock(&self.0);
            armed.retain(|it| it.is_released.has_changed().is_ok());
            let matching = armed.iter_mut().find(|it| {
                it.aim.side == side
                    && (it.aim.api == subject.api
                        || it.aim.api == ApiKey::ShareAcknowledge && subject.acknowledges)
                    && it.instance.is_none_or(|it| it == route.instance)
                    && it.aim.topic.as_ref().is_none_or(|topic| subject.topics.contains(topic))
                    && (side == Side::Before || it.receiver.is_some())
            });
            matching.map(|it| {
                // Ignore the error: the interception was dropped, which `is_released` reports.
                let _ = it.receiver.take().map(|it| it.send(route));
                it.instance = Some(route.instance);
                it.is_released.clone()
            })
        };
        match held {
            Some(mut is_released) => is_released.wait_for(|it| *it).await.is_ok(),
            None => true,
        }
    }
}
