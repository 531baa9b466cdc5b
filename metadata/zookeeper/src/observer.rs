//! Records what a controller sees of the ensemble, so that an outage can be explained afterwards.
//!
//! The servers are asked for their roles often only around the time in which the ensemble does not
//! respond. Nothing here affects the store.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use recorder::{EnsembleState, Event, record};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use util::locks::lock;
use zookeeper_client::{Client, SessionState};

use crate::config::EnsembleSettings;
use crate::leadership::ElectionState;
use crate::lease;
use crate::recording::record_sessions;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval once the ensemble has not responded for `HURRY_MAX`.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);
const HURRY_MAX: Duration = Duration::from_secs(60);
/// The interval while the ensemble responds.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// How long polling goes on after the ensemble has responded again, while servers join its leader.
const AFTERMATH: Duration = Duration::from_secs(1);
/// How late a lease renewal must be for the ensemble to count as not responding.
const RENEWAL_SLACK: Duration = Duration::from_millis(100);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn observe(ensemble: EnsembleSettings, state: Arc<ElectionState>) {
    let (is_stalled, stalls) = watch::channel(false);
    let servers = (1..).zip(ensemble.servers.split(','));
    let polls = join_all(servers.map(|(number, it)| poll_server(number, it, stalls.clone())));
    tokio::join!(polls, follow_sessions(&state, &is_stalled), record_sessions(&state));
}

async fn follow_sessions(state: &ElectionState, is_stalled: &watch::Sender<bool>) {
    let set = |value| is_stalled.send_if_modified(|it| std::mem::replace(it, value) != value);
    let mut renewals = state.renewals();
    loop {
        set(true);
        // This cannot fail, because `state` owns the sender.
        renewals.changed().await.ok();
        let Some(client) = state.client() else { continue };
        let due = lease::renewal_interval(client.session_timeout()) + RENEWAL_SLACK;
        let renewed_at = Mutex::new(Instant::now());
        let renewed = async {
            set(false);
            loop {
                let is_overdue = timeout(due, renewals.changed()).await.is_err();
                set(is_overdue);
                if !is_overdue {
                    *lock(&renewed_at) = Instant::now();
                }
            }
        };
        let on_disconnect = || {
            // A connection that breaks before a renewal is overdue has worked until now.
            let silent = Some(lock(&renewed_at).elapsed()).filter(|it| *it > due);
            let silent_ms = silent.map_or(0, |it| it.as_millis() as u64);
            record(Event::ZookeeperDisconnected { silent_ms });
            set(true);
        };
        tokio::select! {
            () = renewed => {}
            () = follow_connection(client, on_disconnect) => {}
        }
    }
}

/// Follows the session's connection until the session ends.
async fn follow_connection(client: Client, on_disconnect: impl Fn()) {
    let mut states = client.state_watcher();
    // A client that is kept would keep its session alive.
    drop(client);
    let mut state = states.state();
    while !state.is_terminated() {
        state = states.changed().await;
        match state {
            SessionState::Disconnected => on_disconnect(),
            SessionState::SyncConnected => record(Event::ZookeeperReconnected),
            _ => {}
        }
    }
}

/// Records each change of one server's state. `number` is its position in `zookeeper.connect`.
async fn poll_server(number: i32, address: &str, mut stalls: watch::Receiver<bool>) {
    let (mut known, mut stall) = (None, None::<(Instant, Instant)>);
    loop {
        let response = timeout(RESPONSE_TIMEOUT, net::zookeeper::srvr(address)).await;
        let state = EnsembleState::from_srvr(response.ok());
        if let Some(state) = state.filter(|it| known.replace(*it) != Some(*it)) {
            record(Event::EnsembleServer { number, state });
        }
        let now = Instant::now();
        if *stalls.borrow_and_update() {
            stall = Some((stall.map_or(now, |it| it.0), now));
        }
        stall.take_if(|(_, last)| now > *last + AFTERMATH);
        match stall {
            // A server that has never disclosed its state needs TLS, or has `srvr` disabled.
            Some((first, _)) if known.is_some() && now < first + HURRY_MAX => {
                sleep(POLL_INTERVAL).await
            }
            Some(_) if known.is_some() => sleep(SLOW_POLL_INTERVAL).await,
            _ => {
                if let Ok(Ok(())) = timeout_at(now + IDLE_POLL_INTERVAL, stalls.changed()).await {
                    stall = Some((Instant::now(), Instant::now()));
                }
            }
        }
    }
}
