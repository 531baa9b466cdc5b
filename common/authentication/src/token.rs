//! Where a client gets its OAuth tokens: an endpoint (client credentials grant), a file, or its own
//! unsigned claims.

use std::io;
use std::sync::Mutex;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::{Value, json};
use util::locks;

use crate::oauth::{decode_jwt_part, provider_ssl_properties, seconds_claim_to_ms};
use crate::{ConfigError, Error, Properties, non_empty_property};

const URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// A function that fetches a URL and returns the body. Its arguments are the URL, an optional
/// `Authorization` header and form to POST, and the `ssl.*` properties.
pub type UrlFetcher = fn(&str, Option<(&str, &str)>, &Properties) -> io::Result<Vec<u8>>;

/// An access token.
#[derive(Clone)]
pub struct Token {
    pub value: String,
    pub subject: String,
    pub expires_ms: i64,
}

pub(crate) struct TokenCache {
    source: TokenSource,
    subject_claim: String,
    /// The cached token, and the time at which to refresh it, in Unix milliseconds.
    cached: Mutex<Option<(Token, i64)>>,
}

enum TokenSource {
    Endpoint { url: String, authorization: String, form: String, ssl: Properties },
    File { url: String },
    Unsigned { claims: Value, lifetime_seconds: u32 },
}

impl TokenCache {
    pub(crate) fn new(properties: &Properties, jaas: &Properties) -> Result<Self, ConfigError> {
        let claim = non_empty_property(jaas, "unsecuredLoginPrincipalClaimName")
            .or(non_empty_property(properties, "sasl.oauthbearer.sub.claim.name"));
        let source = match non_empty_property(properties, URL) {
            Some(url) if url.starts_with("file:") => TokenSource::File { url: url.into() },
            Some(url) => TokenSource::endpoint(url, properties, jaas)?,
            None => TokenSource::unsigned(jaas)?,
        };
        Ok(Self { source, subject_claim: claim.unwrap_or("sub").into(), cached: Mutex::default() })
    }

    /// Returns the cached token, and refreshes it after half of its lifetime. Keeps using the old
    /// one while the provider is unavailable.
    pub(crate) fn get_or_refresh(&self, now_ms: i64, fetch: UrlFetcher) -> Result<Token, Error> {
        let mut cached = locks::lock(&self.cached);
        let token = match cached.take().filter(|(token, _)| now_ms < token.expires_ms) {
            Some(fresh) if now_ms < fresh.1 => return Ok(cached.insert(fresh).0.clone()),
            Some((previous, _)) => self.obtain_new_token(now_ms, fetch).unwrap_or(previous),
            None => self.obtain_new_token(now_ms, fetch)?,
        };
        *cached = Some((token.clone(), now_ms.midpoint(token.expires_ms)));
        Ok(token)
    }

    fn obtain_new_token(&self, now_ms: i64, fetch: UrlFetcher) -> Result<Token, Error> {
        let failed = |error: io::Error| Error::TokenEndpoint(error.to_string());
        let value: String = match &self.source {
            TokenSource::File { url } => {
                String::from_utf8_lossy(&fetch(url, None, &Properties::new()).map_err(failed)?)
                    .trim()
                    .into()
            }
            TokenSource::Endpoint { url, authorization, form, ssl } => {
                let body = fetch(url, Some((authorization, form)), ssl).map_err(failed)?;
                let body: Value = serde_json::from_slice(&body).unwrap_or_default();
                let missing = || Error::TokenEndpoint("the response has no access_token".into());
                body["access_token"].as_str().ok_or_else(missing)?.into()
            }
            TokenSource::Unsigned { claims, lifetime_seconds } => {
                let mut claims = claims.clone();
                claims["iat"] = json!(now_ms / 1000);
                claims["exp"] = json!(now_ms / 1000 + i64::from(*lifetime_seconds));
                [json!({"alg": "none"}), claims]
                    .map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string()) + ".")
                    .concat()
            }
        };
        let claims = decode_jwt_part(&value, 1)?;
        let expires_ms = seconds_claim_to_ms(&claims["exp"])
            .ok_or(Error::InvalidToken("it has no exp claim"))?;
        let subject =
            claims[&self.subject_claim].as_str().ok_or(Error::InvalidToken("it has no subject"))?;
        Ok(Token { value, subject: subject.into(), expires_ms })
    }
}

impl TokenSource {
    fn endpoint(
        url: &str,
        properties: &Properties,
        jaas: &Properties,
    ) -> Result<Self, ConfigError> {
        let encode = non_empty_property(properties, "sasl.oauthbearer.header.urlencode")
            .is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let required = |key: &'static str, option: &str| {
            let value = non_empty_property(properties, key).or(non_empty_property(jaas, option));
            let value = value.map(|it| if encode { url_encode(it) } else { it.into() });
            value.ok_or_else(|| {
                ConfigError::new(
                    key,
                    "the token endpoint requires it",
                    format!("set it, or the JAAS option {option}"),
                )
            })
        };
        let id = required("sasl.oauthbearer.client.credentials.client.id", "clientId")?;
        let secret = required("sasl.oauthbearer.client.credentials.client.secret", "clientSecret")?;
        let scope = non_empty_property(properties, "sasl.oauthbearer.scope")
            .or(non_empty_property(jaas, "scope"));
        let scope = scope.map(|scope| format!("&scope={}", url_encode(scope))).unwrap_or_default();
        Ok(Self::Endpoint {
            url: url.into(),
            authorization: format!("Basic {}", BASE64_STANDARD.encode(format!("{id}:{secret}"))),
            form: format!("grant_type=client_credentials{scope}"),
            ssl: provider_ssl_properties(jaas),
        })
    }

    fn unsigned(jaas: &Properties) -> Result<Self, ConfigError> {
        let (mut claims, mut lifetime_seconds) = (Value::Null, 3600);
        for (option, value) in jaas {
            let not_a_number = || {
                ConfigError::new(
                    crate::jaas::KEY,
                    format!("{option} is invalid"),
                    "set it to a number",
                )
            };
            match option.split_once('_').unwrap_or((option, "")) {
                ("unsecuredLoginStringClaim", name) => claims[name] = json!(value),
                ("unsecuredLoginNumberClaim", name) => {
                    claims[name] = value.parse::<f64>().map_err(|_| not_a_number())?.into()
                }
                // The value is a list whose first character is its separator, as in `,a,b`.
                ("unsecuredLoginListClaim", name) => {
                    claims[name] = value.split(|it| value.starts_with(it)).skip(1).collect()
                }
                ("unsecuredLoginLifetimeSeconds", _) => {
                    lifetime_seconds = value.parse().map_err(|_| not_a_number())?
                }
                _ => {}
            }
        }
        if claims.is_null() {
            return Err(ConfigError::new(
                URL,
                "OAUTHBEARER has no source of tokens",
                "set it to an https: or file: URL",
            ));
        }
        Ok(Self::Unsigned { claims, lifetime_seconds })
    }
}

fn url_encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}
