//! `janus users`: manages SCRAM credentials. Passwords are hashed here, and never sent.

use std::io::{self, BufRead, IsTerminal, Write};
use std::path::{Path, PathBuf};

use admin_client::{Client, Destination, RoutedResponse, check_error_code};
use anyhow::{Context, Result, bail, ensure};
use authentication::scram::{random_salt, salted_password};
use clap::{Args, Subcommand};
use kafka::ErrorCode;
use kafka::messages::alter_user_scram_credentials::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use security::ScramMechanism;
use serde::Serialize;
use serde_json::json;
use util::{UsageError, text};

use crate::arguments::GlobalOptions;
use crate::output::Table;

const PASSWORD_BYTES_MAX: u64 = 4096;

/// List, create and delete SCRAM users
#[derive(Debug, Subcommand)]
pub(crate) enum Users {
    /// List users and their SCRAM mechanisms
    #[command(after_help = "Example:\n  janus users list")]
    List,
    /// Create a user; the password is read from the terminal or from stdin
    #[command(
        after_help = "Examples:\n  janus users create alice\n  janus users create bob --password-file bob.txt"
    )]
    Create(SetPasswordArgs),
    /// Create a user, or change its password if it exists
    #[command(after_help = "Example:\n  janus users set alice --password-file alice.txt")]
    Set(SetPasswordArgs),
    /// Change the password of a user
    #[command(after_help = "Example:\n  janus users set-password alice")]
    SetPassword(SetPasswordArgs),
    /// Delete the credentials of a user, and close its connections; its ACLs and quotas remain
    #[command(visible_alias = "remove", after_help = "Example:\n  janus users delete alice")]
    Delete {
        #[command(flatten)]
        user: UserArgs,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct UserArgs {
    /// The user name, without "User:"
    name: String,
    /// SCRAM-SHA-256 or SCRAM-SHA-512 [default: the user's existing mechanisms; both for a new
    /// user]
    #[arg(long, value_parser = parse_mechanism)]
    mechanism: Option<ScramMechanism>,
}

#[derive(Debug, Args)]
pub(crate) struct SetPasswordArgs {
    #[command(flatten)]
    user: UserArgs,
    /// Read the password from a file
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Iteration count of the password hash
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(u16).range(4096..=16384))]
    iterations: u16,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct CredentialInfo {
    pub(super) user: String,
    mechanism: &'static str,
    iterations: i32,
}

impl Users {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let mut client = common.connect().await?;
        let existing = list(&mut client).await?;
        let exists = |user: &UserArgs| existing.iter().any(|it| it.user == user.name);
        let (user, mechanisms, done) = match self {
            Self::List => {
                return Ok(common.output().print_json_or_table(&existing, || table(&existing))?);
            }
            Self::Create(password) | Self::Set(password) if !exists(&password.user) => {
                reject_principal(&password.user.name)?;
                let mechanisms =
                    password.user.mechanism.map_or(ScramMechanism::ALL.to_vec(), |it| vec![it]);
                // SCRAM-SHA-512 comes first, so that an interruption leaves the credential that the
                // generated client files use.
                let strongest_first = Vec::from_iter(mechanisms.iter().rev().copied());
                password.set_password(&mut client, &strongest_first).await?;
                (password.user, mechanisms, "created")
            }
            Self::Create(SetPasswordArgs { user, .. }) => {
                bail!("user {:?} already exists; use `janus users set-password`", user.name)
            }
            Self::Set(password) | Self::SetPassword(password) => {
                let mechanisms = password.user.mechanisms_to_change(&existing, common)?;
                password.set_password(&mut client, &mechanisms).await?;
                if password.user.is_cli_login(common, &mechanisms) {
                    common.output().note("this command logs in as that user; put the new password into its client properties");
                }
                (password.user, mechanisms, "changed the password of")
            }
            Self::Delete { user, yes } => {
                let mechanisms = user.mechanisms_to_change(&existing, common)?;
                if !yes && user.is_cli_login(common, &mechanisms) {
                    return Err(UsageError::new(format!(
                        "this command logs in as {:?}, so deleting that user locks you out; pass \
                         --yes if another administrator exists",
                        user.name
                    ))
                    .into());
                }
                common.confirm_deletion_if_required(&format!("user {:?}", user.name), yes)?;
                for mechanism in &mechanisms {
                    let deletions = vec![ScramCredentialDeletion {
                        name: user.name.as_str().into(),
                        mechanism: mechanism.code(),
                    }];
                    alter_credential(
                        &mut client,
                        *mechanism,
                        AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() },
                        &existing,
                    )
                    .await?;
                }
                (user, mechanisms, "deleted")
            }
        };
        let names: Vec<&str> = mechanisms.iter().map(|it| it.name()).collect();
        let document = json!({ "user": user.name, "mechanisms": names });
        Ok(common.output().print_json_or_message(&document, || {
            format!("{done} user {:?} ({})", user.name, names.join(", "))
        })?)
    }
}

/// Rejects `User:alice` as a user name: it would match only the principal `User:User:alice`.
pub(super) fn reject_principal(name: &str) -> Result<(), UsageError> {
    match name.strip_prefix("User:") {
        Some(bare) => {
            Err(UsageError::new(format!("{name:?} is a principal; use the name {bare:?}")))
        }
        None => Ok(()),
    }
}

impl UserArgs {
    /// Whether the CLI itself is logged in as this user with one of `mechanisms`.
    fn is_cli_login(&self, common: &GlobalOptions, mechanisms: &[ScramMechanism]) -> bool {
        mechanisms.iter().any(|it| common.credentials().logs_in_as(&self.name, it.name()))
    }

    /// The mechanism of this command's own login comes last, because its change can end the session.
    fn mechanisms_to_change(
        &self,
        existing: &[CredentialInfo],
        common: &GlobalOptions,
    ) -> Result<Vec<ScramMechanism>> {
        let own = existing.iter().filter(|it| it.user == self.name);
        let mut own: Vec<_> =
            own.filter_map(|it| ScramMechanism::from_name(it.mechanism)).collect();
        own.sort_by_key(|it| self.is_cli_login(common, &[*it]));
        ensure!(
            !own.is_empty(),
            "user {:?} does not exist; run `janus users list` to list users",
            self.name
        );
        Ok(self.mechanism.map_or(own, |it| vec![it]))
    }
}

impl SetPasswordArgs {
    /// Sets the user's password with one request per SCRAM mechanism, because a request may change
    /// only one credential of a user.
    async fn set_password(&self, client: &mut Client, mechanisms: &[ScramMechanism]) -> Result<()> {
        let password = read_password(self.password_file.as_deref())?;
        for &mechanism in mechanisms {
            let salt = random_salt();
            let upsertions = vec![ScramCredentialUpsertion {
                name: self.user.name.as_str().into(),
                mechanism: mechanism.code(),
                iterations: self.iterations.into(),
                salted_password: salted_password(
                    mechanism,
                    password.as_bytes(),
                    &salt,
                    self.iterations.into(),
                )
                .into(),
                salt: salt.into(),
            }];
            alter_credential(
                client,
                mechanism,
                AlterUserScramCredentialsRequest { upsertions, deletions: Vec::new() },
                &[],
            )
            .await?;
        }
        Ok(())
    }
}

async fn alter_credential(
    client: &mut Client,
    mechanism: ScramMechanism,
    request: AlterUserScramCredentialsRequest,
    before: &[CredentialInfo],
) -> Result<()> {
    let RoutedResponse { response, is_repeated, .. } = client
        .call_with_retries(Destination::Controller, &request, |it| {
            it.results.first().map_or(0, |it| it.error_code)
        })
        .await?;
    let result = response.results.first().context("the broker returned an empty response")?;
    let had_it = |it: &CredentialInfo| *it.user == *result.user && it.mechanism == mechanism.name();
    if is_repeated
        && result.error_code == ErrorCode::ResourceNotFound.code()
        && before.iter().any(had_it)
    {
        return Ok(());
    }
    let what = format!("cannot change the {mechanism} credential of {:?}", &*result.user);
    check_error_code(what, result.error_code, result.error_message.as_deref())
}

pub(super) async fn list(client: &mut Client) -> Result<Vec<CredentialInfo>> {
    let response = client.call(&DescribeUserScramCredentialsRequest { users: None }).await?;
    check_error_code("cannot list users", response.error_code, response.error_message.as_deref())?;
    let mut credentials = Vec::new();
    for result in response.results {
        check_error_code("cannot list users", result.error_code, result.error_message.as_deref())?;
        credentials.extend(result.credential_infos.iter().map(|it| CredentialInfo {
            user: result.user.to_string(),
            mechanism:
                ScramMechanism::from_code(it.mechanism).map_or("unknown", ScramMechanism::name),
            iterations: it.iterations,
        }));
    }
    credentials.sort();
    Ok(credentials)
}

fn table(credentials: &[CredentialInfo]) -> Table {
    let mut table = Table::new(["user", "mechanism", "iterations"]);
    for it in credentials {
        table.add_row([it.user.clone(), it.mechanism.to_owned(), it.iterations.to_string()]);
    }
    table
}

pub(super) fn parse_mechanism(text: &str) -> Result<ScramMechanism, UsageError> {
    ScramMechanism::from_name(&text.to_uppercase())
        .ok_or_else(|| UsageError::new("the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512"))
}

/// Reads a password from a file, or else from the terminal or stdin.
pub(super) fn read_password(file: Option<&Path>) -> Result<String> {
    let text = match file {
        Some(path) => text::read_at_most(path, PASSWORD_BYTES_MAX)?,
        None if io::stdin().is_terminal() => {
            let text = prompt_without_echo("Password: ")?;
            ensure!(
                text == prompt_without_echo("Repeat the password: ")?,
                "the passwords do not match"
            );
            text
        }
        None => text::read_from(io::stdin(), PASSWORD_BYTES_MAX)
            .context("read the password from stdin")?,
    };
    Ok(parse_password(&text)?.to_owned())
}

fn parse_password(text: &str) -> Result<&str, UsageError> {
    let lines = text.trim_start_matches('\u{feff}').split(['\r', '\n']);
    let mut lines = lines.filter(|line| !line.trim().is_empty());
    let password = lines.next().unwrap_or_default();
    if password != password.trim() {
        return Err(UsageError::new("the password begins or ends with whitespace; remove it"));
    }
    if password.is_empty()
        || lines.next().is_some()
        || password.contains(char::is_control)
        || text.len() as u64 >= PASSWORD_BYTES_MAX
    {
        return Err(UsageError::new(format!(
            "the password must be one non-empty line of UTF-8, shorter than {PASSWORD_BYTES_MAX} bytes"
        )));
    }
    Ok(password)
}

fn prompt_without_echo(label: &str) -> io::Result<String> {
    let (stdin, mut line) = (io::stdin(), String::new());
    let original = tcgetattr(&stdin)?;
    let mut hidden = original.clone();
    hidden.local_modes = (hidden.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
    tcsetattr(&stdin, OptionalActions::Now, &hidden)?;
    let read = write!(io::stderr(), "{label}").and_then(|()| stdin.lock().read_line(&mut line));
    tcsetattr(&stdin, OptionalActions::Now, &original)?;
    read.map(|_| line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_text_never_becomes_part_of_a_password() {
        for text in ["a b", "\u{feff}a b\r\n", "\na b\n  \n"] {
            assert_eq!(parse_password(text).unwrap(), "a b");
        }
        for text in ["", " \n", "a \n", " a", "a\u{a0}", "a\nb"] {
            assert!(parse_password(text).is_err(), "{text:?}");
        }
    }
}
