//! Parses the environment variables that define the initial controller quorum.

use anyhow::{Result, bail};

/// The variable with the options of `kafka-storage.sh format`, as in Apache's compose files.
pub const FORMAT_ARGUMENTS: &str = "STORAGE_FORMAT_ARGS";
/// The variable with the value of `--initial-controllers`, as in Bitnami's image.
pub const INITIAL_CONTROLLERS: &str = "KAFKA_INITIAL_CONTROLLERS";
/// The options of `kafka-storage.sh format` that are ignored. Each takes a value.
const IGNORED_OPTIONS: [&str; 8] =
    ["--cluster-id", "-t", "--config", "-c", "--feature", "-f", "--release-version", "-r"];

/// How a controller without `controller.quorum.voters` gets its first quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum InitialQuorum {
    #[default]
    Unspecified,
    /// This controller is the only voter.
    Standalone,
    /// `ID@HOST:PORT` of each voter.
    Voters(Vec<String>),
    /// The controller waits to be added to an existing quorum.
    Join,
}

/// The options in [`FORMAT_ARGUMENTS`] that are not about the quorum.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct NonQuorumFormatOptions {
    /// The values of `--add-scram`, which contain passwords.
    pub add_scram: Vec<String>,
    /// The names of the `kafka-storage.sh format` options that the user passed but Janus ignores.
    pub ignored: Vec<String>,
}

impl InitialQuorum {
    /// Parses the values of [`INITIAL_CONTROLLERS`] and [`FORMAT_ARGUMENTS`].
    pub fn parse(
        initial_controllers: &str,
        format_arguments: &str,
    ) -> Result<(Self, NonQuorumFormatOptions)> {
        // Errors must not quote the arguments: the value of --add-scram contains a password.
        let Some(words) = shlex::split(format_arguments) else {
            bail!("{FORMAT_ARGUMENTS}: a quote is not closed");
        };
        // Rejoin words around commas: YAML folds a list with one voter per line into "a, b".
        let lists = words.chunk_by(|left, right| left.ends_with(',') || right.starts_with(','));
        let words: Vec<String> = lists.map(|list| list.concat()).collect();
        let mut words = words.iter().map(String::as_str).enumerate();
        let (mut quorum, mut others) = (Self::Unspecified, NonQuorumFormatOptions::default());
        while let Some((index, word)) = words.next() {
            let (option, value) =
                word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1)));
            let given = match option {
                "--standalone" | "-s" => Self::Standalone,
                "--no-initial-controllers" | "-N" => Self::Join,
                "--initial-controllers" | "-I" => {
                    let list = value.or_else(|| Some(words.next()?.1)).unwrap_or_default();
                    if !list.contains('@') {
                        bail!("{FORMAT_ARGUMENTS}: {option} needs ID@HOST:PORT:DIRECTORY,...");
                    }
                    Self::voters(list)
                }
                "--add-scram" | "-S" => {
                    let user = value.or_else(|| Some(words.next()?.1)).unwrap_or_default();
                    if !user.contains('[') {
                        bail!("{FORMAT_ARGUMENTS}: {option} needs MECHANISM=[name=NAME,...]");
                    }
                    others.add_scram.push(user.to_owned());
                    continue;
                }
                "--ignore-formatted" | "-g" => continue,
                _ if IGNORED_OPTIONS.contains(&option) => {
                    if value.is_none() {
                        words.next();
                    }
                    others.ignored.push(option.to_owned());
                    continue;
                }
                _ => bail!(
                    "{FORMAT_ARGUMENTS}: word {} is not an option of `kafka-storage format`; \
                     separate voters with commas, and quote only single values",
                    index + 1
                ),
            };
            if std::mem::replace(&mut quorum, given) != Self::Unspecified {
                bail!(
                    "{FORMAT_ARGUMENTS}: specify only one of --standalone, --initial-controllers \
                     and --no-initial-controllers"
                );
            }
        }
        if !initial_controllers.trim().is_empty() {
            quorum = Self::voters(initial_controllers);
        }
        Ok((quorum, others))
    }

    /// Parses a voter list, dropping the directory IDs, which controllers exchange themselves.
    fn voters(list: &str) -> Self {
        let voter = |entry: &str| match entry.rsplit_once(':') {
            Some((voter, last)) if last.parse::<u16>().is_err() => voter.to_owned(),
            _ => entry.to_owned(),
        };
        Self::Voters(
            list.split(',').map(str::trim).filter(|it| !it.is_empty()).map(voter).collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_the_voters_is_read() {
        let voters = InitialQuorum::Voters(vec!["1@a:9093".into(), "2@[::1]:9093".into()]);
        let list = "1@a:9093:AQEBAQEBAQEBAQEBAQEBAQ,2@[::1]:9093";
        for (variable, arguments) in [
            ("", format!("--initial-controllers {list}")),
            ("", format!("-g --initial-controllers={list}")),
            ("", format!("-I '{}'\n", list.replace(',', ",\n  "))),
            ("", format!("-I {} -g", list.replace(',', " , "))),
            (list, "--standalone".to_owned()),
        ] {
            let parsed = InitialQuorum::parse(variable, &arguments).unwrap();
            assert_eq!(parsed, (voters.clone(), NonQuorumFormatOptions::default()), "{arguments}");
        }
    }

    #[test]
    fn other_options_are_reported_without_their_values() {
        let arguments = "--add-scram 'SCRAM-SHA-256=[name=a,password=b -c]' \"-N\" --feature=x=1";
        let (quorum, others) = InitialQuorum::parse("", arguments).unwrap();
        assert_eq!(quorum, InitialQuorum::Join);
        assert_eq!(others.ignored, ["--feature"]);
    }

    #[test]
    fn scram_users_are_kept_as_written() {
        let user = r#"SCRAM-SHA-256=[name=a,password="b , c"]"#;
        let arguments = format!("--add-scram '{user}' -S '{user}' --add-scram='{user}'");
        let (_, others) = InitialQuorum::parse("", &arguments).unwrap();
        assert_eq!(others.add_scram, [user; 3]);
        assert!(others.ignored.is_empty());
    }

    #[test]
    fn incomplete_and_conflicting_options_are_errors() {
        for (arguments, reason) in [
            ("-I", "needs ID@"),
            ("-I -g", "needs ID@"),
            ("-S", "needs MECHANISM"),
            ("-S secret", "needs MECHANISM"),
            ("-s -N", "only one"),
            ("-I 1@a:1 2@b:1", "word 3 is not"),
            ("'-s -g'", "word 1 is not"),
            ("-S [password=my -secret]", "word 3 is not"),
            ("-S '[password=secret", "quote is not closed"),
        ] {
            let error = InitialQuorum::parse("", arguments).unwrap_err().to_string();
            assert!(error.starts_with(FORMAT_ARGUMENTS) && error.contains(reason), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
