//! Sends the pipeline's requests, and hands it their responses.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use admin_client::Connection;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kafka::messages::{FetchRequest, FetchResponse};
use mirror_protocol::{Inspection, LogPosition, MirrorRequest, MirrorResponse, Outcome};
use tokio::time::sleep_until;

use super::jobs::{Job, Ticket};
use super::{Copier, now};
use crate::cluster::{Cluster, SourceRange};
use crate::error::Result;

/// It exceeds the broker's wait for replication, and leaves time to send the largest append.
const APPEND_TIMEOUT: Duration = Duration::from_secs(15);

enum Done {
    /// A fetch keeps its connection, because a new one makes its partitions compare their logs.
    Fetched(Result<(Box<Connection>, FetchResponse)>),
    Located(Vec<Ticket>, Vec<Result<SourceRange>>),
    Inspected(Vec<Ticket>, Result<Vec<Outcome<Inspection>>>),
    Appended(Vec<Ticket>, Result<Vec<Outcome<LogPosition>>>),
}

pub(super) async fn run(copier: &Copier) -> Infallible {
    let (mut running, mut connections) = (FuturesUnordered::new(), BTreeMap::new());
    let timer = sleep_until(now().instant);
    tokio::pin!(timer);
    loop {
        let (jobs, deadline, needs) = {
            let (pipeline, now) = (&mut copier.state().pipeline, now());
            (
                pipeline.next_jobs(now),
                pipeline.next_deadline(now),
                std::mem::take(&mut pipeline.needs),
            )
        };
        let wake = &copier.wake;
        for (is_needed, waker) in [
            (needs.source_leaders, &wake.source_leaders),
            (needs.target_leaders, &wake.target_leaders),
            (needs.report, &wake.report),
            (needs.stop, &wake.stops),
            (needs.keys, &wake.keys),
        ] {
            if is_needed {
                waker.notify_one();
            }
        }
        for job in jobs {
            let connection = match job {
                Job::Fetch { broker, .. } => connections.remove(&broker),
                _ => None,
            };
            running.push(execute(copier, job, connection));
        }
        // A timer that ends too early only costs a round, and is cheaper than one reset per request.
        if let Some(at) = deadline.filter(|at| timer.is_elapsed() || *at < timer.deadline()) {
            timer.as_mut().reset(at);
        }
        let (broker, done) = tokio::select! {
            Some(done) = running.next() => done,
            () = wake.transfer.notified() => continue,
            () = &mut timer, if deadline.is_some() => continue,
        };
        let (pipeline, now) = (&mut copier.state().pipeline, now());
        match done {
            Done::Fetched(fetched) => {
                let response = fetched.map(|(connection, response)| {
                    connections.insert(broker, connection);
                    response
                });
                pipeline.on_fetched(broker, response, now);
            }
            Done::Located(tickets, ranges) => pipeline.on_located(broker, tickets, ranges, now),
            Done::Inspected(tickets, outcomes) => {
                pipeline.on_inspected(broker, tickets, outcomes, now)
            }
            Done::Appended(tickets, outcomes) => {
                pipeline.on_appended(broker, tickets, outcomes, now)
            }
        }
    }
}

async fn execute(copier: &Copier, job: Job, connection: Option<Box<Connection>>) -> (i32, Done) {
    let (source, target) = (&copier.source, &copier.target);
    match job {
        Job::Fetch { broker, request } => {
            (broker, Done::Fetched(fetch(source, broker, connection, &request).await))
        }
        Job::Locate { broker, tickets, partitions } => {
            (broker, Done::Located(tickets, Box::pin(source.ranges(&partitions)).await))
        }
        Job::Inspect { broker, tickets, probes } => {
            let response =
                target.call_within(broker, &MirrorRequest::Inspect(probes), APPEND_TIMEOUT).await;
            let outcomes = response.and_then(|it| match it {
                MirrorResponse::Inspected(outcomes) => Ok(outcomes),
                other => Err(target.unexpected("inspect the mirror", other)),
            });
            (broker, Done::Inspected(tickets, outcomes))
        }
        Job::Append { broker, tickets, appends } => {
            let response =
                target.call_within(broker, &MirrorRequest::Append(appends), APPEND_TIMEOUT).await;
            let outcomes = response.and_then(|it| match it {
                MirrorResponse::Appended(outcomes) => Ok(outcomes),
                other => Err(target.unexpected("append", other)),
            });
            (broker, Done::Appended(tickets, outcomes))
        }
    }
}

async fn fetch(
    source: &Cluster,
    broker: i32,
    connection: Option<Box<Connection>>,
    request: &FetchRequest,
) -> Result<(Box<Connection>, FetchResponse)> {
    let mut connection = match connection {
        Some(connection) => connection,
        None => Box::new(Box::pin(source.connect(broker)).await?),
    };
    let response = source.call_on(&mut connection, request, crate::cluster::CALL_TIMEOUT).await?;
    Ok((connection, response))
}
