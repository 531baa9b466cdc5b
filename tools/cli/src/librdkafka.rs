//! The OAUTHBEARER callback of `janus produce` and `janus consume`.

use std::error::Error;

use admin_client::Credentials;
use rdkafka::ClientContext;
use rdkafka::client::OAuthToken;
use rdkafka::consumer::ConsumerContext;

/// A client context that supplies OAUTHBEARER tokens to librdkafka.
#[derive(Clone, Debug)]
pub(crate) struct OAuthContext(pub Credentials);

impl ClientContext for OAuthContext {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let token = self.0.token().ok_or("SASL is not configured")??;
        Ok(OAuthToken {
            token: token.value,
            principal_name: token.subject,
            lifetime_ms: token.expires_ms,
        })
    }
}

impl ConsumerContext for OAuthContext {}
