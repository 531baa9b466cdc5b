//! Rejects Kafka clients that connect to the controller's gRPC listener.
//!
//! Kafka's tools do that with `--bootstrap-controller` (KIP-919). They would retry a closed
//! connection until their timeout, so the controller returns an error that they treat as fatal.

use std::io;

use bytes::Bytes;
use kafka::messages::api_versions::ApiVersion;
use kafka::messages::{ApiVersionsResponse, DescribeClusterResponse, SaslHandshakeResponse};
use kafka::{ApiKey, Chunks, Decoder, ErrorCode, Message, RequestHeader, Str, encode_response};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The first byte of a Kafka connection: the high byte of the length of a request below 16 MiB.
/// An HTTP/2 connection starts with the letter `P`.
pub(crate) const FIRST_BYTE: u8 = 0;

pub(crate) const REASON: &str = "Janus controllers do not serve the Kafka protocol. Use \
    --bootstrap-server with the address of a broker, or `janus quorum` to change the voters";

const REQUEST_BYTES_MAX: u32 = 4 << 10;
/// A client sends ApiVersions, possibly twice (KIP-511), and then the request that is rejected.
const REQUESTS_MAX: usize = 4;

/// Responds to a Kafka client until it disconnects or sends a request that has no response here.
/// The caller limits the duration.
pub(crate) async fn reject(stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    let (reader, mut writer) = tokio::io::split(stream);
    // The caller has consumed the first byte to detect the protocol.
    let mut reader = [FIRST_BYTE].as_slice().chain(reader);
    for _ in 0..REQUESTS_MAX {
        let length = reader.read_u32().await?;
        if length > REQUEST_BYTES_MAX {
            break;
        }
        let mut request = vec![0; length as usize];
        reader.read_exact(&mut request).await?;
        let Some(response) = respond(request.into()) else { break };
        writer.write_all(&response.to_bytes()).await?;
        writer.flush().await?;
    }
    Ok(())
}

fn respond(request: Bytes) -> Option<Chunks> {
    let header = RequestHeader::decode(&mut Decoder::new(request)).ok()?;
    let (id, version) = (header.correlation_id, header.api_version);
    let encoded = match header.api_key {
        ApiKey::ApiVersions if !ApiVersionsResponse::VERSIONS.contains(&version) => {
            kafka::encode_api_versions_fallback(id)
        }
        ApiKey::ApiVersions => {
            let api_keys = vec![
                supported_api_versions::<ApiVersionsResponse>(),
                supported_api_versions::<SaslHandshakeResponse>(),
                supported_api_versions::<DescribeClusterResponse>(),
            ];
            encode_response(id, &ApiVersionsResponse { api_keys, ..Default::default() }, version)
        }
        // Kafka returns this error on a listener without SASL.
        ApiKey::SaslHandshake => {
            let error_code = ErrorCode::IllegalSaslState.code();
            encode_response(id, &SaslHandshakeResponse { error_code, mechanisms: vec![] }, version)
        }
        ApiKey::DescribeCluster => {
            let response = DescribeClusterResponse {
                error_code: ErrorCode::UnsupportedEndpointType.code(),
                error_message: Some(Str::from_static(REASON)),
                ..Default::default()
            };
            encode_response(id, &response, version)
        }
        _ => return None,
    };
    encoded.ok()
}

fn supported_api_versions<M: Message>() -> ApiVersion {
    ApiVersion {
        api_key: M::API_KEY,
        min_version: *M::VERSIONS.start(),
        max_version: *M::VERSIONS.end(),
    }
}
