//! Builds the S3 client from the settings.

use config::Settings;
use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder};

use super::credentials::{self, Source};
use super::transport::Transport;
use crate::settings::{self, OpenError, URL};

const ENDPOINT: &str = "janus.remote.endpoint";
const REGION: &str = "janus.remote.region";
/// What servers without regions expect in a signature.
const DEFAULT_REGION: &str = "us-east-1";
const PREFIX: &str = "janus.remote.";

/// The settings that show that S3 is meant.
pub(crate) const SETTINGS: &[&str] = &[ENDPOINT, REGION, credentials::SOURCE];

pub(super) fn build(bucket: &str, settings: &Settings) -> Result<(AmazonS3, Source), OpenError> {
    let endpoint = settings::value(settings, ENDPOINT);
    let region = region(settings, endpoint.is_some())?;
    let builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(region)
        .with_retry(RetryConfig { max_retries: 0, ..Default::default() })
        // Every server has the plain DELETE.
        .with_disable_bulk_delete(true)
        .with_http_connector(Transport::new(tls_connector(settings)?));
    let builder = match endpoint {
        Some(endpoint) => {
            if settings::http_url(ENDPOINT, endpoint)?.scheme_str() == Some("http") {
                let names = ["janus.remote.ssl.keystore.location"];
                settings::reject_unused(settings, &names, "with an http:// endpoint")?;
            }
            builder.with_endpoint(endpoint)
        }
        // Amazon's certificate does not cover the host of a bucket with a dot.
        None => builder.with_virtual_hosted_style_request(!bucket.contains('.')),
    };
    let (builder, source) = credentials::configure(builder, settings)?;
    let invalid = |error: object_store::Error| {
        OpenError::new(URL, error.to_string(), "check the janus.remote settings")
    };
    Ok((builder.build().map_err(invalid)?, source))
}

fn region(settings: &Settings, has_endpoint: bool) -> Result<&str, OpenError> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_');
    match settings::value(settings, REGION) {
        Some(region) if region.chars().all(is_allowed) => Ok(region),
        Some(_) => Err(OpenError::new(REGION, "it is not a region", "use a name like eu-west-1")),
        None if has_endpoint => Ok(DEFAULT_REGION),
        None => Err(OpenError::new(
            REGION,
            "it is not set",
            format!("set it to the bucket's region in Amazon S3, or set {ENDPOINT}"),
        )),
    }
}

fn tls_connector(settings: &Settings) -> Result<tls::Connector, OpenError> {
    let properties = config::server_keys().filter_map(|key| {
        let name = key.name.strip_prefix(PREFIX).filter(|it| it.starts_with("ssl."))?;
        Some((name.to_owned(), settings.raw_value(key)?.to_owned()))
    });
    tls::Connector::new(&properties.collect())
        .map_err(|it| OpenError::new(&format!("{PREFIX}{}", it.key), it.reason, it.suggestion))
}
