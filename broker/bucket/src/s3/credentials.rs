//! The four sources of credentials. Only the named one is used: there is no chain of fallbacks.

use config::Settings;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};

use crate::settings::{self, OpenError};

pub(super) const SOURCE: &str = "janus.remote.credentials";
const KEY_ID: &str = "janus.remote.access.key.id";
const SECRET_KEY: &str = "janus.remote.secret.access.key";
const ENDPOINT: &str = "janus.remote.credentials.endpoint";
const TOKEN_FILE: &str = "janus.remote.credentials.token.file";
const ROLE: &str = "janus.remote.credentials.role.arn";

/// The agent of Amazon ECS, to which `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI` is relative.
const ECS_AGENT: &str = "http://169.254.170.2";

#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    Keys,
    WebIdentity,
    Container,
    Instance,
}

impl Source {
    const ALL: [Self; 4] = [Self::Keys, Self::WebIdentity, Self::Container, Self::Instance];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::WebIdentity => "web-identity",
            Self::Container => "container",
            Self::Instance => "instance",
        }
    }

    pub(super) fn settings(self) -> &'static [&'static str] {
        match self {
            Self::Keys => &[KEY_ID, SECRET_KEY],
            Self::WebIdentity => &[ENDPOINT, TOKEN_FILE, ROLE],
            Self::Container => &[ENDPOINT, TOKEN_FILE],
            Self::Instance => &[ENDPOINT],
        }
    }
}

pub(super) fn configure(
    builder: AmazonS3Builder,
    settings: &Settings,
) -> Result<(AmazonS3Builder, Source), OpenError> {
    let name = settings::value(settings, SOURCE);
    let Some(source) = Source::ALL.into_iter().find(|it| Some(it.name()) == name) else {
        let remedy = "set it to keys, web-identity, container or instance";
        return Err(OpenError::new(SOURCE, "an s3:// URL needs a source of credentials", remedy));
    };
    let because = format!("with {SOURCE}={}", source.name());
    let mut unused = vec![KEY_ID, SECRET_KEY, ENDPOINT, TOKEN_FILE, ROLE];
    unused.retain(|it| !source.settings().contains(it));
    settings::reject_unused(settings, &unused, &because)?;

    let value = |name: &str| settings::value(settings, name).map(str::to_owned);
    let missing = |name: &str| OpenError::new(name, format!("it is required {because}"), "set it");
    let value_or_variable = |name: &str, fallback: &str| {
        value(name).or_else(|| variable(fallback)).ok_or_else(|| OpenError {
            remedy: format!("set it, or the environment variable {fallback}"),
            ..missing(name)
        })
    };
    let endpoint = value(ENDPOINT);
    if let Some(endpoint) = &endpoint {
        settings::http_url(ENDPOINT, endpoint)?;
    }
    // The builder takes the source for which it has values, and otherwise the instance.
    let values = match source {
        Source::Keys => {
            let key_id = value(KEY_ID).ok_or_else(|| missing(KEY_ID))?;
            if !key_id.bytes().all(|it| it.is_ascii_graphic()) {
                let reason = "it has a space or a character that is not printable ASCII";
                return Err(OpenError::new(KEY_ID, reason, "copy the ID again"));
            }
            let secret_key = value(SECRET_KEY).ok_or_else(|| missing(SECRET_KEY))?;
            vec![(Key::AccessKeyId, Some(key_id)), (Key::SecretAccessKey, Some(secret_key))]
        }
        Source::WebIdentity => {
            let token_file = value_or_variable(TOKEN_FILE, "AWS_WEB_IDENTITY_TOKEN_FILE")?;
            vec![
                (Key::WebIdentityTokenFile, Some(token_file)),
                (Key::RoleArn, Some(value_or_variable(ROLE, "AWS_ROLE_ARN")?)),
                (Key::RoleSessionName, Some("janus".into())),
                (Key::StsEndpoint, endpoint),
            ]
        }
        Source::Container => {
            let url = match variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
                Some(path) if endpoint.is_none() => format!("{ECS_AGENT}{path}"),
                _ => value_or_variable(ENDPOINT, "AWS_CONTAINER_CREDENTIALS_FULL_URI")?,
            };
            // The builder accepts a URL only with a token file. The transport omits an empty token.
            let token_file =
                value_or_variable(TOKEN_FILE, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
                    .unwrap_or_else(|_| "/dev/null".into());
            vec![
                (Key::ContainerCredentialsFullUri, Some(url)),
                (Key::ContainerAuthorizationTokenFile, Some(token_file)),
            ]
        }
        Source::Instance => {
            vec![(Key::MetadataEndpoint, endpoint.map(|it| it.trim_end_matches('/').to_owned()))]
        }
    };
    let values = values.into_iter().filter_map(|(key, value)| Some((key, value?)));
    Ok((values.fold(builder, |builder, (key, value)| builder.with_config(key, value)), source))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|it| !it.is_empty())
}
