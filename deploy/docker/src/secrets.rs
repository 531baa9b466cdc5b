//! Translates the key store variables of the Apache and Confluent images into those of the servers.

use std::io;
use std::path::Path;

use anyhow::{Context, Result};

/// Where those images expect key stores and password files.
pub const DIRECTORY: &str = "/etc/kafka/secrets";

/// Replaces each `KAFKA_SSL_*_FILENAME` by a location, and each `KAFKA_SSL_*_CREDENTIALS` by the password in that file.
pub fn translate(
    variables: impl Iterator<Item = (String, String)>,
    directory: &Path,
) -> Result<Vec<(String, String)>> {
    let translate = |(name, value): (String, String)| {
        let path = directory.join(&value);
        Ok(match name.rsplit_once('_').filter(|_| name.starts_with("KAFKA_SSL_")) {
            Some((store, "FILENAME")) => (format!("{store}_LOCATION"), path.display().to_string()),
            Some((store, "CREDENTIALS")) => {
                // The value is not quoted: it may be the password itself, by mistake.
                let password = text::read(&path).map_err(io::Error::from).with_context(|| {
                    format!("{name} must name a password file in {}", directory.display())
                })?;
                (format!("{store}_PASSWORD"), password.trim().to_owned())
            }
            _ => (name, value),
        })
    };
    variables.map(translate).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn file_names_become_locations_and_passwords() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("creds"), "\u{feff}changeit\r\n").unwrap();
        let one = |name: &str, value: &str| {
            let variables = [(name.to_owned(), value.to_owned())].into_iter();
            translate(variables, directory.path()).map(|it| format!("{}={}", it[0].0, it[0].1))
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
