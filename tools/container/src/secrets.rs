//! Translates the key store variables of the Apache and Confluent images into those of the servers.

use std::io;
use std::path::Path;

use anyhow::{Context, Result};
use config::LITERAL_VARIABLES;
use util::text;

/// Where the Apache and Confluent images expect key stores and password files.
pub const DIRECTORY: &str = "/etc/kafka/secrets";

/// Replaces each `KAFKA_SSL_*_FILENAME` by a location, and each `KAFKA_SSL_*_CREDENTIALS` by the
/// password in that file.
pub fn resolve_ssl_variables(
    variables: impl Iterator<Item = (String, String)>,
    directory: &Path,
) -> Result<Vec<(String, String)>> {
    // Add the password variables to the list in `LITERAL_VARIABLES`, so that the servers do not
    // interpret escape sequences in passwords read from files.
    let (literal, variables): (Vec<_>, Vec<_>) =
        variables.partition(|it| it.0 == LITERAL_VARIABLES);
    let mut literal: Vec<String> = literal.into_iter().map(|it| it.1).collect();
    let translate = |(name, value): (String, String)| {
        let path = directory.join(&value);
        Ok(match name.rsplit_once('_').filter(|_| name.starts_with("KAFKA_SSL_")) {
            Some((store, "FILENAME")) => (format!("{store}_LOCATION"), path.display().to_string()),
            Some((store, "CREDENTIALS")) => {
                // Keep the value out of the error: it may have been set to the password itself by
                // mistake.
                let password = text::read(&path).map_err(io::Error::from).with_context(|| {
                    format!("{name} must name a password file in {}", directory.display())
                })?;
                literal.push(format!("{store}_PASSWORD"));
                (format!("{store}_PASSWORD"), password.trim().to_owned())
            }
            _ => (name, value),
        })
    };
    let mut variables: Vec<_> = variables.into_iter().map(translate).collect::<Result<_>>()?;
    if !literal.is_empty() {
        variables.push((LITERAL_VARIABLES.to_owned(), literal.join(",")));
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use config::setting;

    use super::*;

    #[test]
    fn a_password_file_keeps_its_backslashes() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("server.properties");
        fs::write(&file, "node.id=1").unwrap();
        fs::write(directory.path().join("creds"), r"a\user\").unwrap();
        let variables = [
            ("KAFKA_SSL_KEY_CREDENTIALS", "creds"),
            ("KAFKA_BROKER_RACK", r"a\b"),
            (LITERAL_VARIABLES, "KAFKA_BROKER_RACK"),
        ];
        let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into()));
        let variables = resolve_ssl_variables(variables, directory.path()).unwrap();
        let settings = config::Settings::load(&file, &[], variables.into_iter()).unwrap();
        assert_eq!(settings.get(setting!("ssl.key.password").allow_static()), Some(r"a\user\"));
        assert_eq!(settings.get(setting!("broker.rack")), Some(r"a\b"));
        assert!(settings.warnings().is_empty(), "{:?}", settings.warnings());
    }

    #[test]
    fn file_names_become_locations_and_passwords() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("creds"), "\u{feff}changeit\r\n").unwrap();
        let one = |name: &str, value: &str| {
            let variables = [(name.to_owned(), value.to_owned())].into_iter();
            resolve_ssl_variables(variables, directory.path())
                .map(|it| format!("{}={}", it[0].0, it[0].1))
        };
        let location = format!("KAFKA_SSL_KEYSTORE_LOCATION={}/a.jks", directory.path().display());
        assert_eq!(one("KAFKA_SSL_KEYSTORE_FILENAME", "a.jks").unwrap(), location);
        assert_eq!(
            one("KAFKA_SSL_KEY_CREDENTIALS", "creds").unwrap(),
            "KAFKA_SSL_KEY_PASSWORD=changeit"
        );
        assert_eq!(one("OTHER_FILENAME", "a").unwrap(), "OTHER_FILENAME=a");
        let error = format!("{:#}", one("KAFKA_SSL_KEY_CREDENTIALS", "hunter2").unwrap_err());
        assert!(
            error.contains("KAFKA_SSL_KEY_CREDENTIALS") && !error.contains("hunter2"),
            "{error}"
        );
    }
}
