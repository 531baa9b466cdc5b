//! Turns a push into series that Prometheus accepts. One malformed or repeated series would make it
//! reject the whole scrape.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use records::{BatchError, Codec};

use crate::PushError;
use crate::otlp::{CUMULATIVE, Data, DataPoint, KeyValue, MetricsData, Number, Scalar};
use crate::subscriptions::Selection;

const PREFIX: &str = "clients_";
const COUNTER_SUFFIX: &str = "_total";
/// The labels that the broker adds.
pub(crate) const IDENTITY_LABELS: [&str; 2] = ["client_id", "client_instance_id"];
const NAME_BYTES_MAX: usize = 200;
const VALUE_BYTES_MAX: usize = 512;
const LABELS_MAX: usize = 16;
/// The most series of one push.
const SERIES_MAX: usize = 10_000;
/// Occurs in no name or label.
const SEPARATOR: char = '\0';

#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// The name, and the sorted names and values of the labels, with a separator between all.
    key: Box<str>,
    pub value: f64,
}

#[derive(Debug, Default, PartialEq)]
pub struct Decoded {
    /// Sorted by name.
    pub series: Vec<Series>,
    /// How many were unrequested, of an unsupported type, repeated, or over a limit.
    pub dropped: u64,
}

impl Series {
    pub fn name(&self) -> &str {
        self.key.split(SEPARATOR).next().unwrap_or_default()
    }

    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut words = self.key.split(SEPARATOR).skip(1);
        std::iter::from_fn(move || words.next().zip(words.next()))
    }

    /// The name alone decides, so that two clients cannot give a family two types.
    pub(crate) fn is_counter(&self) -> bool {
        self.name().ends_with(COUNTER_SUFFIX)
    }

    pub(crate) fn key_bytes(&self) -> usize {
        self.key.len()
    }
}

/// Decodes the metrics of a push. `bytes_max` limits them before and after decompression.
pub fn decode(
    metrics: &Bytes,
    compression: i8,
    bytes_max: usize,
    selection: &Selection,
) -> Result<Decoded, PushError> {
    let codec = u8::try_from(compression).ok().and_then(|id| Codec::from_id(id).ok());
    let codec = codec.ok_or(PushError::UnknownCompression)?;
    if metrics.len() > bytes_max {
        return Err(PushError::TooLarge);
    } else if metrics.is_empty() {
        return Ok(Decoded::default());
    }
    let plain = records::decompress(codec, metrics, bytes_max).map_err(|error| match error {
        BatchError::TooLarge { .. } => PushError::TooLarge,
        _ => PushError::Undecodable,
    })?;
    let data = MetricsData::decode(plain).map_err(|_| PushError::Undecodable)?;
    let scopes = data.resource_metrics.iter().flat_map(|it| &it.scope_metrics);
    let (mut series, mut offered) = (Vec::new(), 0);
    for metric in scopes.flat_map(|it| &it.metrics) {
        let (points, is_counter) = match &metric.data {
            Some(Data::Gauge(it)) => (&it.data_points, false),
            Some(Data::Sum(it)) => {
                (&it.data_points, it.is_monotonic && it.aggregation_temporality == CUMULATIVE)
            }
            None => {
                offered += 1;
                continue;
            }
        };
        let name =
            family_name(&metric.name, is_counter).filter(|_| selection.includes(&metric.name));
        for (point, value) in points.iter().filter_map(|it| Some((it, finite_value(it)?))) {
            offered += 1;
            let name = name.as_ref().filter(|_| series.len() < SERIES_MAX);
            series.extend(name.and_then(|it| key(it, point)).map(|key| Series { key, value }));
        }
    }
    series.sort_by(|a, b| a.key.cmp(&b.key));
    series.dedup_by(|a, b| a.key == b.key);
    Ok(Decoded { dropped: offered - series.len() as u64, series })
}

/// Clients report a metric that has no value yet as NaN or infinite.
fn finite_value(point: &DataPoint) -> Option<f64> {
    match point.value? {
        Number::Double(value) => Some(value).filter(|it| it.is_finite()),
        Number::Integer(value) => Some(value as f64),
    }
}

fn family_name(name: &str, is_counter: bool) -> Option<String> {
    let name = format!("{PREFIX}{}", sanitize(name)?);
    let lacks_suffix = is_counter && !name.ends_with(COUNTER_SUFFIX);
    Some(if lacks_suffix { name + COUNTER_SUFFIX } else { name })
}

fn key(name: &str, point: &DataPoint) -> Option<Box<str>> {
    if point.attributes.len() > LABELS_MAX {
        return None;
    }
    let mut labels = BTreeMap::new();
    for KeyValue { key, value } in &point.attributes {
        let value = match value.as_ref().and_then(|it| it.scalar.as_ref())? {
            Scalar::Text(text) if text.len() > VALUE_BYTES_MAX => return None,
            Scalar::Text(text) => label_value(text),
            Scalar::Bool(value) => value.to_string(),
            Scalar::Integer(value) => value.to_string(),
            Scalar::Double(value) => format!("{value:?}"),
        };
        // Names that start with two underscores are reserved.
        let key = sanitize(key.trim_start_matches(|it: char| !it.is_ascii_alphabetic()))?;
        // To Prometheus, an empty label is a missing one.
        let is_kept = !value.is_empty() && !IDENTITY_LABELS.contains(&&*key);
        if is_kept && labels.insert(key, value).is_some() {
            return None;
        }
    }
    let mut key = name.to_owned();
    for word in labels.iter().flat_map(|(key, value)| [key, value]) {
        key.push(SEPARATOR);
        key.push_str(word);
    }
    Some(key.into())
}

fn sanitize(name: &str) -> Option<String> {
    let legal = |it: char| if it.is_ascii_alphanumeric() { it } else { '_' };
    (1..=NAME_BYTES_MAX).contains(&name.len()).then(|| name.chars().map(legal).collect())
}

pub(crate) fn label_value(text: &str) -> String {
    text[..text.floor_char_boundary(VALUE_BYTES_MAX)].replace(char::is_control, "?")
}
