//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).

use std::collections::BTreeMap;
use std::sync::Arc;

use authentication::scram::salted_password;
use kafka::messages::alter_user_scram_credentials::*;
use kafka::messages::describe_user_scram_credentials::*;
use kafka::{ErrorCode, Str};
use metadata::{ClusterImage, Command, UserCredential};
use security::{CredentialError, ScramCredential, ScramMechanism};

use super::RequestContext;
use super::error::{ApiError, error_fields};
use super::forward::{catch_up_and_load_image, forward_valid};

pub(super) async fn describe(
    context: RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let image = context.broker.image();
    let mut users: Vec<Str> = request.users.into_iter().flatten().map(|it| it.name).collect();
    if users.is_empty() {
        users.extend(image.credentials.keys().map(|(user, _)| Str::from(&**user)));
        users.dedup();
    }
    let found = index_by_user_rejecting_duplicates(
        users.into_iter().map(|user| (user.clone(), credential_infos(&image, &user))),
    );
    let results = found.into_iter().map(|(user, infos)| {
        let (error_code, error_message) = error_fields(&infos);
        DescribeUserScramCredentialsResult {
            user,
            error_code,
            error_message,
            credential_infos: infos.unwrap_or_default(),
        }
    });
    DescribeUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

fn credential_infos(image: &ClusterImage, user: &str) -> Result<Vec<CredentialInfo>, ApiError> {
    let info = |mechanism: ScramMechanism| {
        let iterations = image.scram_credential(user, mechanism)?.iterations;
        Some(CredentialInfo {
            mechanism: mechanism.code(),
            iterations: iterations.try_into().unwrap_or(i32::MAX),
        })
    };
    let infos: Vec<_> = ScramMechanism::ALL.into_iter().filter_map(info).collect();
    match infos.is_empty() {
        true => Err(ApiError::new(ErrorCode::ResourceNotFound, "the user has no SCRAM credential")),
        false => Ok(infos),
    }
}

pub(super) async fn alter(
    context: RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    // The broker, not the controller, checks that a credential to delete exists. A check on the
    // controller would fail a deletion that is resent after a lost response.
    let image = catch_up_and_load_image(&context).await;
    let deletions = request
        .deletions
        .iter()
        .map(|it| (it.name.clone(), image.clone().and_then(|image| deletion_command(&image, it))));
    let upsertions = request.upsertions.iter().map(|it| (it.name.clone(), upsertion_command(it)));
    let (users, commands): (Vec<_>, Vec<_>) =
        index_by_user_rejecting_duplicates(deletions.chain(upsertions)).into_iter().unzip();
    let commands = commands.into_iter().map(|it| spare_replication(&context, it?)).collect();
    let outcomes = forward_valid(&context, commands).await;
    let results = users.into_iter().zip(outcomes).map(|(user, outcome)| {
        let (error_code, error_message) = error_fields(&outcome);
        AlterUserScramCredentialsResult { user, error_code, error_message }
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

/// Rejects a change after which this broker could not log in to the others.
fn spare_replication(context: &RequestContext, command: Command) -> Result<Command, ApiError> {
    let (Command::AlterUserCredential(change), Some(login)) =
        (&command, context.broker.network.inter_broker_login())
    else {
        return Ok(command);
    };
    let UserCredential { user, mechanism, credential } = change;
    let own = login.password().filter(|it| it.0 == &**user);
    let Some((_, password)) = own.filter(|_| login.mechanism().name() == mechanism.name()) else {
        return Ok(command);
    };
    let admits_brokers = credential.as_deref().is_some_and(|it| {
        let salted = salted_password(*mechanism, password.as_bytes(), &it.salt, it.iterations);
        *it == ScramCredential::from_salted_password(
            *mechanism,
            &salted,
            it.salt.clone(),
            it.iterations,
        )
    });
    let reason = "brokers log in to each other with this password, so replication would stop; \
                  first add a cluster secret, which replaces that login";
    admits_brokers.then_some(command).ok_or(ApiError::new(ErrorCode::PolicyViolation, reason))
}

/// Indexes a request's items by user. A user that appears twice gets DUPLICATE_RESOURCE.
fn index_by_user_rejecting_duplicates<T>(
    items: impl Iterator<Item = (Str, Result<T, ApiError>)>,
) -> BTreeMap<Str, Result<T, ApiError>> {
    let mut users = BTreeMap::new();
    for (user, item) in items {
        let duplicate = || {
            ApiError::new(
                ErrorCode::DuplicateResource,
                "the request names this user more than once",
            )
        };
        users.entry(user).and_modify(|it| *it = Err(duplicate())).or_insert(item);
    }
    users
}

fn deletion_command(
    image: &ClusterImage,
    request: &ScramCredentialDeletion,
) -> Result<Command, ApiError> {
    let (user, mechanism) = credential_key(&request.name, request.mechanism)?;
    if image.scram_credential(&user, mechanism).is_none() {
        return Err(ApiError::new(
            ErrorCode::ResourceNotFound,
            format!("the user has no {mechanism} credential"),
        ));
    }
    Ok(Command::AlterUserCredential(UserCredential { user, mechanism, credential: None }))
}

fn upsertion_command(request: &ScramCredentialUpsertion) -> Result<Command, ApiError> {
    let (user, mechanism) = credential_key(&request.name, request.mechanism)?;
    let (salt, iterations) = (request.salt.to_vec(), request.iterations.try_into().unwrap_or(0));
    let credential = ScramCredential::from_salted_password(
        mechanism,
        &request.salted_password,
        salt,
        iterations,
    );
    credential.validate(&user, mechanism)?;
    Ok(Command::AlterUserCredential(UserCredential {
        user,
        mechanism,
        credential: Some(Arc::new(credential)),
    }))
}

fn credential_key(user: &str, mechanism: i8) -> Result<(Arc<str>, ScramMechanism), ApiError> {
    if user.is_empty() {
        return Err(CredentialError::UserName.into());
    }
    let unknown = || {
        ApiError::new(
            ErrorCode::UnsupportedSaslMechanism,
            format!("unknown SCRAM mechanism {mechanism}"),
        )
    };
    Ok((user.into(), ScramMechanism::from_code(mechanism).ok_or_else(unknown)?))
}

impl From<CredentialError> for ApiError {
    fn from(error: CredentialError) -> Self {
        Self::new(ErrorCode::UnacceptableCredential, error.to_string())
    }
}
