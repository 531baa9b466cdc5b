//! Rewrites responses, so that the application reaches every broker through the proxy, and uses only
//! API versions that the proxy can decode.

use bytes::Bytes;
use kafka::messages::{
    ApiVersionsRequest, DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest,
};
use kafka::{ApiKey, Str};
use util::locks::lock;
use uuid::Uuid;

use super::SharedProxyState;
use super::session::{RequestId, Result, SessionError};
use crate::event::TopicPartition;

impl SharedProxyState {
    /// Rewrites the broker addresses or the supported API versions in a response.
    pub(super) fn rewrite_response(
        &self,
        pending: &RequestId,
        frame: &Bytes,
    ) -> Result<Option<Bytes>> {
        let frame = match pending.api {
            ApiKey::ApiVersions => {
                // An UNSUPPORTED_VERSION response is encoded as version 0 and may not decode.
                // Forward it unchanged.
                let response = pending.decode_response::<ApiVersionsRequest>(frame).ok();
                let Some(mut response) = response.filter(|it| it.error_code == 0) else {
                    return Ok(None);
                };
                // Advertise only the API versions that the proxy can decode. The broker may offer
                // more.
                response.api_keys.retain_mut(|api| {
                    let known =
                        ApiKey::try_from(api.api_key).ok().and_then(kafka::find_supported_api);
                    api.max_version = known.map_or(-1, |it| it.max.min(api.max_version));
                    api.min_version <= api.max_version
                });
                pending.encode_response(&response)
            }
            ApiKey::Metadata => {
                let mut response = pending.decode_response::<MetadataRequest>(frame)?;
                let names = response
                    .topics
                    .iter()
                    .filter_map(|it| Some((it.topic_id, it.name.as_deref()?.to_owned())));
                lock(&self.topic_names).extend(names);
                self.rewrite_broker_addresses(
                    response.brokers.iter_mut().map(|it| (it.node_id, &mut it.host, &mut it.port)),
                )?;
                pending.encode_response(&response)
            }
            ApiKey::DescribeCluster => {
                let mut response = pending.decode_response::<DescribeClusterRequest>(frame)?;
                self.rewrite_broker_addresses(
                    response
                        .brokers
                        .iter_mut()
                        .map(|it| (it.broker_id, &mut it.host, &mut it.port)),
                )?;
                pending.encode_response(&response)
            }
            ApiKey::FindCoordinator => {
                let mut response = pending.decode_response::<FindCoordinatorRequest>(frame)?;
                let batched = response
                    .coordinators
                    .iter_mut()
                    .map(|it| (it.node_id, &mut it.host, &mut it.port));
                self.rewrite_broker_addresses(batched.chain([(
                    response.node_id,
                    &mut response.host,
                    &mut response.port,
                )]))?;
                pending.encode_response(&response)
            }
            _ => return Ok(None),
        };
        frame.map(Some)
    }

    /// Names a partition that a message identifies by its topic's name or ID.
    pub(super) fn resolve_partition(
        &self,
        name: &str,
        id: Uuid,
        index: i32,
    ) -> Result<TopicPartition> {
        let name = match id.is_nil() {
            true => Some(name.to_owned()),
            false => lock(&self.topic_names).get(&id).cloned(),
        };
        Ok(TopicPartition(name.ok_or(SessionError::UnknownTopic)?, index))
    }

    /// Replaces the broker addresses in a response with the proxy's addresses. Returns true if any
    /// address was replaced.
    pub(super) fn rewrite_broker_addresses<'b>(
        &self,
        brokers: impl Iterator<Item = (i32, &'b mut Str, &'b mut i32)>,
    ) -> Result<bool> {
        let mut changed = false;
        for (id, host, port) in brokers.filter(|(id, host, _)| *id >= 0 && !host.is_empty()) {
            *port = (*self.ports.get(&id).ok_or(SessionError::UnknownBroker(id))?).into();
            *host = Str::from_static("127.0.0.1");
            changed = true;
        }
        Ok(changed)
    }
}
