//! Tells the files that anyone may read from those that may hold a secret. An unknown file may.

use crate::known_key;

/// The largest configuration file that is scanned for secrets. A larger one is treated as secret.
pub const PUBLIC_BYTES_MAX: u64 = 1 << 20;
/// The files of a deployment that never hold a secret.
const PUBLIC: [&str; 11] = [
    "cluster-id",
    "deployment.json",
    "find-zookeeper",
    "host",
    "krb5.conf",
    "log4j.properties",
    "logback.xml",
    "myid",
    "prometheus.yml",
    "start",
    "sysctl.conf",
];
const SETTINGS: [&str; 5] = [
    "broker.properties",
    "cluster.properties",
    "controller.properties",
    "security.properties",
    "zoo.cfg",
];

/// Whether a file with this name and text is known to hold no password or key.
pub fn is_public_file(name: &str, text: &str) -> bool {
    let has_settings =
        SETTINGS.contains(&name) || [".service", ".timer"].iter().any(|it| name.ends_with(it));
    let has_only_certificates = text.contains("-----BEGIN ")
        && text.split("-----BEGIN ").skip(1).all(|it| it.starts_with("CERTIFICATE-"));
    PUBLIC.contains(&name)
        || (has_settings && first_written_secret(text).is_none())
        || (has_only_certificates && [".pem", ".crt"].iter().any(|it| name.ends_with(it)))
}

/// The first key whose secret value is in `settings` themselves, even in a comment, instead of with a
/// config provider.
pub fn first_written_secret(settings: &str) -> Option<&str> {
    settings.lines().find_map(|line| {
        let line = line.trim_start_matches(['#', '!', ' ', '\t']);
        let (key, value) = line.split_once(['=', ':', ' ', '\t'])?;
        let value = value.trim_start_matches(['=', ':', ' ', '\t']).trim_end();
        let is_secret = known_key(key).is_some_and(|it| it.is_sensitive())
            || ["password=", "secret="].iter().any(|it| line.to_lowercase().contains(it))
            || value.split_once("://").is_some_and(|(_, address)| address.contains('@'));
        let is_variable = value.starts_with("${") && value.find('}') == Some(value.len() - 1);
        (is_secret && !value.is_empty() && !is_variable).then_some(key)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_file_without_a_written_secret_is_public() {
        let certificate = "-----BEGIN CERTIFICATE-----\nAA\n-----END CERTIFICATE-----\n";
        for (name, text, is_public) in [
            ("broker.properties", "janus.cluster.secret.file=/etc/janus/secret", true),
            ("broker.properties", "ssl.key.password=${file:/etc/janus/p:key}", true),
            ("broker.properties", "ssl.key.password = x", false),
            ("broker.properties", "#ssl.key.password=old", false),
            ("broker.properties", "listener.name.a.plain.sasl.jaas.config=\\\n  x;", false),
            ("broker.properties", "janus.remote.endpoint=https://user:x@s3.example", false),
            ("zoo.cfg", "ssl.keyStore.password=x", false),
            ("janus-broker.service", "Environment=KAFKA_SSL_KEY_PASSWORD=x", false),
            ("passwords.properties", "alice=x", false),
            ("ca.pem", certificate, true),
            ("ca.pem", &format!("{certificate}-----BEGIN PRIVATE KEY-----"), false),
        ] {
            assert_eq!(is_public_file(name, text), is_public, "{name}: {text}");
        }
    }
}
