//! The variables that say which controllers form the first quorum.

use anyhow::{Result, bail};

/// The options of `kafka-storage.sh format`, as in Apache's compose files.
pub const FORMAT_ARGUMENTS: &str = "STORAGE_FORMAT_ARGS";
/// The value of `--initial-controllers`, as in Bitnami's image.
pub const INITIAL_CONTROLLERS: &str = "KAFKA_INITIAL_CONTROLLERS";

/// How a controller without `controller.quorum.voters` gets its first quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum InitialQuorum {
    #[default]
    Unspecified,
    /// This controller is the only voter.
    Standalone,
    /// `ID@HOST:PORT` of each voter.
    Voters(Vec<String>),
    /// It waits to be added to an existing quorum.
    Join,
}

impl InitialQuorum {
    /// Reads the values of both variables. Also returns the names of the options that are ignored.
    pub fn parse(initial_controllers: &str, format_arguments: &str) -> Result<(Self, Vec<String>)> {
        // YAML folds a list that has one voter per line into "a, b".
        let arguments = format_arguments.split(',').map(str::trim).collect::<Vec<_>>().join(",");
        let mut words = arguments.split_whitespace();
        let (mut quorum, mut ignored) = (Self::Unspecified, Vec::new());
        while let Some(word) = words.next() {
            let (option, value) =
                word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1)));
            let given = match option {
                "--standalone" | "-s" => Self::Standalone,
                "--no-initial-controllers" | "-N" => Self::Join,
                "--initial-controllers" | "-I" => {
                    let list = value.or_else(|| words.next()).unwrap_or_default();
                    if !list.contains('@') {
                        bail!("{FORMAT_ARGUMENTS}: {option} needs ID@HOST:PORT:DIRECTORY,...");
                    }
                    Self::voters(list.trim_matches(['"', '\'']))
                }
                "--ignore-formatted" | "-g" => continue,
                _ => {
                    // Not the values: that of --add-scram has a password.
                    ignored.extend(option.starts_with('-').then(|| option.to_owned()));
                    continue;
                }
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
        Ok((quorum, ignored))
    }

    /// Drops the directory IDs: controllers tell each other theirs.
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
            (list, "--standalone".to_owned()),
        ] {
            let parsed = InitialQuorum::parse(variable, &arguments).unwrap();
            assert_eq!(parsed, (voters.clone(), Vec::new()), "{arguments}");
        }
    }

    #[test]
    fn other_options_are_reported_without_their_values() {
        let arguments = "--add-scram SCRAM-SHA-256=[name=a,password=b] -N --feature=x=1";
        let (quorum, ignored) = InitialQuorum::parse("", arguments).unwrap();
        assert_eq!(quorum, InitialQuorum::Join);
        assert_eq!(ignored, ["--add-scram", "--feature"]);
    }

    #[test]
    fn incomplete_and_conflicting_options_are_errors() {
        for (arguments, reason) in
            [("-I", "needs ID@"), ("-I -g", "needs ID@"), ("-s -N", "only one")]
        {
            let error = InitialQuorum::parse("", arguments).unwrap_err().to_string();
            assert!(error.starts_with(FORMAT_ARGUMENTS) && error.contains(reason), "{error}");
        }
    }
}
