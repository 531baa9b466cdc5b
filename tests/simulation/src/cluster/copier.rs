//! The process of a copier, as `janus mirror run` is under a service manager.

use std::time::Duration;

use admin_client::{Bootstrap, WaitPolicy};
use mirror::{Copier, CopierOptions, Pattern, Selection};
use tokio::time::sleep;

use crate::history::MirrorSpec;

/// How long the checks at the start wait for the cluster.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a copier that could not start is started again.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Copies until the future is dropped.
pub(super) async fn run(spec: MirrorSpec, brokers: Vec<String>) {
    let options = CopierOptions {
        name: MirrorSpec::NAME.into(),
        topics: spec
            .pattern()
            .parse::<Pattern>()
            .expect("topic names are a valid expression")
            .into(),
        groups: Selection::default(),
        prefix: MirrorSpec::PREFIX.into(),
        takes_over: false,
        is_tiered: spec.is_tiered,
        bytes_per_second: None,
    };
    let cluster = Bootstrap::plaintext(brokers.join(","));
    let policy = WaitPolicy::new(START_TIMEOUT, |_| {});
    loop {
        match Box::pin(Copier::start(options.clone(), &cluster, &cluster, &policy)).await {
            Ok(copier) => match Box::pin(copier.run()).await {},
            Err(error) => tracing::error!("the copier ended: {error}"),
        }
        sleep(RESTART_PAUSE).await;
    }
}
