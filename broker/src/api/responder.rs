//! Encodes a handler's response, after adding authorization errors and the throttle time.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use kafka::{Chunks, EncodeError};

use super::access::{RequestAuthorizer, ResponseFilter};
use super::throttling::{QuotaMeter, ThrottledResponse};
use super::{DispatchOutcome, RequestContext};
use crate::memory::ResponseReservation;

pub(super) struct Responder<M> {
    pub(super) correlation_id: i32,
    pub(super) version: i16,
    pub(super) response_filter: Option<(ResponseFilter<M>, RequestContext)>,
    pub(super) meter: Option<Arc<QuotaMeter>>,
    /// The memory reserved for the response, if the request has unusually many array elements.
    pub(super) charge: Option<ResponseReservation>,
}

impl<M: ThrottledResponse> Responder<M> {
    pub(super) fn respond_now(self, response: M) -> DispatchOutcome {
        self.encode(response)
            .map_or_else(|error| DispatchOutcome::Close(error.to_string()), DispatchOutcome::Now)
    }

    pub(super) fn respond_later(
        self,
        response: impl Future<Output = M> + Send + 'static,
    ) -> DispatchOutcome {
        let meter = self.meter.clone();
        // An async block would hold the handler's future twice.
        let frame = Box::pin(response.map(|response| {
            self.encode(response)
                .inspect_err(|error| tracing::error!("cannot encode {}: {error}", M::NAME))
                .ok()
        }));
        with_request_time_quota(DispatchOutcome::Later(frame), meter)
    }

    pub(super) fn apply_response_filter(&mut self, mut response: M) -> M {
        if let Some((amend, context)) = self.response_filter.take()
            && let Some(gate) = RequestAuthorizer::new(&context)
        {
            amend(&mut response, &gate);
        }
        response
    }

    fn encode(mut self, response: M) -> Result<Chunks, EncodeError> {
        let mut response = self.apply_response_filter(response);
        if let Some(meter) = &self.meter {
            response.set_throttle_time_ms(
                meter.charge_response_and_get_throttle_ms(response.record_bytes()),
            );
        }
        let encode = move || kafka::encode_response(self.correlation_id, &response, self.version);
        if self.charge.is_some() { crate::blocking::in_place(encode) } else { encode() }
    }
}

/// Wraps `reply` so that the time spent polling it is charged to the client's request quota. Time
/// spent waiting is not charged.
pub(super) fn with_request_time_quota(
    reply: DispatchOutcome,
    meter: Option<Arc<QuotaMeter>>,
) -> DispatchOutcome {
    match (reply, meter) {
        (DispatchOutcome::Later(future), Some(meter)) => {
            DispatchOutcome::Later(Box::pin(charge_poll_time(future, meter)))
        }
        (DispatchOutcome::Deferred(future), Some(meter)) => {
            DispatchOutcome::Deferred(Box::pin(charge_poll_time(future, meter)))
        }
        (reply, _) => reply,
    }
}

async fn charge_poll_time<T>(future: impl Future<Output = T>, meter: Arc<QuotaMeter>) -> T {
    let mut future = pin!(future);
    poll_fn(|context| {
        let _stopwatch = meter.start_stopwatch();
        future.as_mut().poll(context)
    })
    .await
}
