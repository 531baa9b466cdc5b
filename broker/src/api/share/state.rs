//! The five APIs with which brokers call the share coordinator.

use futures::future::join_all;
use share_state::StateRequest;

use crate::api::RequestContext;

/// Queues the requests before it returns, so that pipelined requests share their writes.
pub(in crate::api) fn serve<R: StateRequest>(
    context: RequestContext,
    request: R,
) -> impl Future<Output = R::Response> + Send + use<R> {
    let coordinator = context.broker.share.coordinator();
    let (keys, replies): (Vec<_>, Vec<_>) =
        request.unpack().into_iter().map(|it| (it.key.clone(), coordinator.call(it))).unzip();
    async move { R::pack_replies(&Vec::from_iter(keys.into_iter().zip(join_all(replies).await))) }
}
