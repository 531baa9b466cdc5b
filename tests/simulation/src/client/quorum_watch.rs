//! Keeps asking every controller to describe the quorum, for the [`QuorumChecker`].

use std::cell::RefCell;
use std::time::Duration;

use futures::future::join_all;
use grpc::DescribeQuorumRequest;
use grpc::client::connect;
use tokio::time::{sleep, timeout};

use crate::cluster::{CLUSTER_ID, ClusterLayout, tool_credentials};
use crate::judge::{QuorumChecker, now};

const INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_millis(500);

/// Returns once `is_over`, and ends the checks.
pub async fn watch_quorum(
    layout: &ClusterLayout,
    checker: &RefCell<QuorumChecker>,
    is_over: impl Fn() -> bool,
) {
    let controllers = layout.controller_nodes().zip(layout.controller_endpoints());
    join_all(controllers.map(async |(node, (_, endpoint))| {
        let mut kept = None;
        while !is_over() {
            let described = timeout(TIMEOUT, async {
                let mut client = match kept.take() {
                    Some(client) => client,
                    None => connect(&endpoint, TIMEOUT, tool_credentials()).await.ok()?,
                };
                let request =
                    DescribeQuorumRequest { cluster_id: CLUSTER_ID.into(), ..Default::default() };
                let reply = client.describe_quorum(request).await.ok()?;
                kept = Some(client);
                Some(reply.into_inner())
            });
            if let Ok(Some(reply)) = described.await {
                checker.borrow_mut().on_reply(node, &reply, now());
            }
            sleep(INTERVAL).await;
        }
    }))
    .await;
    checker.borrow_mut().on_watch_ended();
}
