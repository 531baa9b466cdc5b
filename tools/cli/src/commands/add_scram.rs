//! The argument of `janus format --add-scram`, in the syntax of `kafka-storage`. Errors never quote
//! it, because it may contain a password.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use authentication::scram::{random_salt, salted_password};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::initial_users::InitialUser;
use security::{CredentialError, ScramCredential};

use super::users::{parse_mechanism, read_password, reject_principal};

const KEYS: [&str; 6] =
    ["name", "password", "passwordfile", "saltedpassword", "salt", "iterations"];
const SYNTAX: &str =
    "expected MECHANISM=[name=NAME,password=PASSWORD]; put a value with a comma in double quotes";

pub(super) fn parse(argument: &str) -> Result<InitialUser> {
    let (name, fields) = argument.split_once('=').context(SYNTAX)?;
    let mechanism = parse_mechanism(name.trim())?;
    let fields = parse_fields(fields.trim())?;
    let bytes = |key| {
        fields
            .get(key)
            .map(|it| STANDARD.decode(it).ok().with_context(|| format!("{key} must be base64")))
            .transpose()
    };
    let user = *fields.get("name").context(SYNTAX)?;
    reject_principal(user)?;
    let iterations = fields
        .get("iterations")
        .map_or(Some(*ScramCredential::ITERATIONS.start()), |it| it.parse().ok());
    let iterations = iterations
        .filter(|it| ScramCredential::ITERATIONS.contains(it))
        .ok_or(CredentialError::Iterations)?;
    let salt = bytes("salt")?.unwrap_or_else(random_salt);
    let hash = |password: &str| salted_password(mechanism, password.as_bytes(), &salt, iterations);
    let salted =
        match (fields.get("password"), fields.get("passwordfile"), bytes("saltedpassword")?) {
            (Some(password), None, None) if !password.is_empty() => hash(password),
            (None, Some(path), None) => hash(&read_password(Some(path.as_ref()))?),
            (None, None, Some(salted)) if fields.contains_key("salt") => salted,
            _ => bail!(
                "expected exactly one of password, passwordfile, and saltedpassword with salt"
            ),
        };
    ensure!(salted.len() == mechanism.key_len(), CredentialError::KeyLength);
    let credential = ScramCredential::from_salted_password(mechanism, &salted, salt, iterations);
    credential.validate(user, mechanism)?;
    Ok((user.to_owned(), mechanism, credential))
}

fn parse_fields(text: &str) -> Result<BTreeMap<&str, &str>> {
    let mut rest = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).context(SYNTAX)?;
    let mut fields = BTreeMap::new();
    while !rest.is_empty() {
        let (key, mut value) = rest.split_once('=').context(SYNTAX)?;
        (value, rest) = match value.strip_prefix('"') {
            Some(quoted) => quoted
                .split_once("\",")
                .or(quoted.strip_suffix('"').zip(Some("")))
                .context(SYNTAX)?,
            None => value.split_once(',').unwrap_or((value, "")),
        };
        let is_valid = KEYS.contains(&key.trim()) && fields.insert(key.trim(), value).is_none();
        ensure!(is_valid, "unknown or repeated key; the keys are {}", KEYS.join(", "));
    }
    Ok(fields)
}
