//! JanusClientMetrics, a Janus-specific API. The console reads what clients have pushed to a broker.

use std::ops::RangeInclusive;

use crate::{
    ApiKey, DecodeError, DecodeReason, Decoder, EncodeError, Encoder, Message, Request, Str,
};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientMetricsRequest {
    /// The client whose series are wanted. `None` lists all instances without their series.
    pub client_id: Option<Str>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientMetricsResponse {
    pub error_code: i16,
    /// Whether instances were left out, to limit the response.
    pub is_partial: bool,
    pub instances: Vec<ClientInstance>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientInstance {
    pub client_id: Str,
    pub instance_id: Str,
    /// The name and version of the client's library.
    pub software: Str,
    /// The time since its latest push.
    pub age_ms: i64,
    pub series_count: i32,
    pub series: Vec<ClientSeries>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientSeries {
    pub name: Str,
    /// `NAME=VALUE` for each label, separated by commas.
    pub labels: Str,
    pub value: f64,
}

impl Request for ClientMetricsRequest {
    type Response = ClientMetricsResponse;
}

impl Message for ClientMetricsRequest {
    const NAME: &'static str = "ClientMetricsRequest";
    const API_KEY: i16 = ApiKey::JanusClientMetrics.code();
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: i16 = i16::MAX;

    fn decode(d: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(d.error(DecodeReason::UnsupportedVersion { message: Self::NAME, version }));
        }
        Ok(Self { client_id: d.nullable_string(false)? })
    }

    fn encode(&self, e: &mut Encoder, _version: i16) -> Result<(), EncodeError> {
        e.nullable_string(self.client_id.as_ref(), false)
    }
}

impl Message for ClientMetricsResponse {
    const NAME: &'static str = "ClientMetricsResponse";
    const API_KEY: i16 = ClientMetricsRequest::API_KEY;
    const VERSIONS: RangeInclusive<i16> = ClientMetricsRequest::VERSIONS;
    const FLEXIBLE_FROM: i16 = i16::MAX;

    fn decode(d: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        let instance = |d: &mut Decoder, version| {
            Ok(ClientInstance {
                client_id: d.string(false)?,
                instance_id: d.string(false)?,
                software: d.string(false)?,
                age_ms: d.i64()?,
                series_count: d.i32()?,
                series: d.array(false, version, 12, |d, _| {
                    Ok(ClientSeries {
                        name: d.string(false)?,
                        labels: d.string(false)?,
                        value: d.f64()?,
                    })
                })?,
            })
        };
        Ok(Self {
            error_code: d.i16()?,
            is_partial: d.bool()?,
            instances: d.array(false, version, 22, instance)?,
        })
    }

    fn encode(&self, e: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        e.i16(self.error_code);
        e.bool(self.is_partial);
        e.array(&self.instances, false, version, |it, e, version| {
            [&it.client_id, &it.instance_id, &it.software]
                .iter()
                .try_for_each(|it| e.string(it, false))?;
            e.i64(it.age_ms);
            e.i32(it.series_count);
            e.array(&it.series, false, version, |it, e, _| {
                e.string(&it.name, false)?;
                e.string(&it.labels, false)?;
                e.f64(it.value);
                Ok(())
            })
        })
    }
}
