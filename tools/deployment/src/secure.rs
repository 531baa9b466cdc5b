//! The files that secure a cluster: a CA, certificates, an administrator, and the settings that use
//! them.

use std::fs::{self, DirBuilder};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use admin_client::Credentials;
use anyhow::{Context, Result};
use security::{ScramCredential, ScramMechanism};
use serde::{Deserialize, Serialize};
use tls::issue::CertificateAuthority;
use util::{UsageError, atomic_file};
use uuid::Uuid;

pub const CLIENT_PROPERTIES: &str = "client.properties";
pub const LIBRDKAFKA_PROPERTIES: &str = "librdkafka.properties";
/// The subdirectory of a local cluster where `janus up --secure` keeps certificates and passwords.
pub const DIRECTORY: &str = "security";
/// The file with the bearer token of the metrics listeners.
pub const METRICS_TOKEN: &str = "metrics.token";
pub(crate) const IGNORE_FILE: &str = ".gitignore";
pub const MECHANISM: ScramMechanism = ScramMechanism::Sha512;
pub const ZOOKEEPER_JAAS: &str = "zookeeper-jaas.conf";

pub const DEDICATED_ENSEMBLE: &str = "janus.zookeeper.dedicated.connect";

/// The certificate and the key of an authority that signs while `ca.pem` still begins with the old one.
pub(crate) const NEXT_CA: [&str; 2] = ["ca-next.pem", "ca-next-key.pem"];

const IGNORE_ALL: &str = "# This directory has secrets.\n*\n";
const LOCALHOST: &str = "localhost";
const LOCAL_DAYS: u32 = 3650;
const SCRAM_ITERATIONS: u32 = 4096;
const DIGEST_MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";
const ZOOKEEPER_CLIENT_AUTH: &str =
    "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n";
const ZOOKEEPER_QUORUM_AUTH: &str = "\
quorum.auth.enableSasl=true
quorum.auth.learnerRequireSasl=true
quorum.auth.serverRequireSasl=true
# FIPS mode excludes DIGEST-MD5.
fips-mode=false
";

/// What [`SecurityFiles::create_or_update`] issues certificates for.
#[derive(Debug)]
pub struct CertificateOptions<'a> {
    pub hosts: &'a [String],
    /// The directory where the security files will be installed on each host. `None` if they are
    /// used from where they are generated.
    pub install_directory: Option<&'a Path>,
    pub days: u32,
    /// Whether to replace existing certificates.
    pub renew: bool,
}

/// A directory of security files.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecurityFiles(PathBuf);

/// The administrator's credentials, or plaintext if `files` is `None`.
pub fn admin_credentials(files: Option<&SecurityFiles>) -> Result<Credentials> {
    let credentials = files.map(|it| Credentials::read(&it.path(CLIENT_PROPERTIES)));
    Ok(credentials.transpose()?.unwrap_or_default())
}

impl SecurityFiles {
    /// Creates any missing security files. The CA, passwords and edited settings are never
    /// replaced.
    pub fn create_or_update(directory: &Path, wanted: &CertificateOptions<'_>) -> Result<Self> {
        wanted.hosts.iter().try_for_each(|host| check_host(host))?;
        let files = Self(std::path::absolute(directory).context("invalid output directory")?);
        create_private_directory(&files.0)?;
        let authority = files.load_or_create_ca()?;
        let trusted = authority.certificate.clone();
        let authority = match NEXT_CA.map(|it| files.path(it)) {
            [certificate, key] if certificate.exists() => {
                CertificateAuthority { certificate: read(&certificate)?, key: read(&key)? }
            }
            _ => authority,
        };
        let issue = |path: PathBuf, name: &str, hosts: &[&str]| -> Result<()> {
            if wanted.renew || !path.exists() {
                let pem =
                    authority.issue_pem_key_store(name, hosts, wanted.days).with_context(|| {
                        format!("cannot sign with ca.pem and ca-key.pem in {}", directory.display())
                    })?;
                write_private(&path, &pem)?;
            }
            Ok(())
        };
        issue(files.path("admin.pem"), "admin", &[])?;
        files.write_client_files()?;
        let secret = read_or_create(&files.path("secret"), &random_secret())?;
        let password = read_or_create(&files.path("zookeeper.password"), &random_secret())?;
        let jaas = |section: &str, user: &str| {
            format!("{section} {{\n  {DIGEST_MODULE} required {user}=\"{password}\";\n}};\n")
        };
        let (account, login) = ("user_janus", "username=\"janus\" password");
        let sections =
            [jaas("Server", account), jaas("QuorumServer", account), jaas("QuorumLearner", login)];
        read_or_create(&files.path(ZOOKEEPER_JAAS), &sections.concat())?;
        for host in wanted.hosts {
            let own = files.host_directory(host);
            let loopback: &[&str] = if host == LOCALHOST { &["127.0.0.1", "::1"] } else { &[] };
            issue(own.join("server.pem"), host, &[&[host.as_str()], loopback].concat())?;
            read_or_create(&own.join("ca.pem"), &trusted)?;
            read_or_create(&own.join("secret"), &secret)?;
            read_or_create(&own.join("jaas.conf"), &jaas("Client", login))?;
            let installed = wanted.install_directory.unwrap_or(&own);
            let mut settings = server_settings(installed);
            settings.push(("janus.cluster.secret.file", escape(&installed.join("secret"))));
            read_or_create(&own.join("security.properties"), &render(&settings))?;
        }
        Ok(files)
    }

    /// The hosts that have a certificate in `directory`, or localhost if there are none.
    pub fn default_hosts(directory: &Path) -> Result<Vec<String>> {
        let (directory, mut hosts) = (directory.join("hosts"), Vec::new());
        if directory.exists() {
            let failed = || format!("cannot read {}", directory.display());
            for entry in fs::read_dir(&directory).with_context(failed)? {
                let entry = entry.with_context(failed)?;
                if entry.path().join("server.pem").exists() {
                    hosts.push(entry.file_name().to_string_lossy().into_owned());
                }
            }
        }
        hosts.sort();
        Ok(if hosts.is_empty() { vec![LOCALHOST.to_owned()] } else { hosts })
    }

    /// Creates the files for clusters on this machine.
    pub fn create_local(directory: &Path) -> Result<Self> {
        let hosts = &[LOCALHOST.to_owned()];
        let wanted =
            CertificateOptions { hosts, install_directory: None, days: LOCAL_DAYS, renew: false };
        Self::create_or_update(directory, &wanted)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// The directory with everything that the servers on `host` need.
    pub fn host_directory(&self, host: &str) -> PathBuf {
        self.path("hosts").join(host)
    }

    /// The security settings for a broker or controller that uses the `localhost` certificate.
    pub fn localhost_server_settings(&self) -> Vec<(&'static str, String)> {
        server_settings(&self.host_directory(LOCALHOST))
    }

    /// The SASL settings for `zoo.cfg`. Enables authentication between ZooKeeper servers only if
    /// the JAAS file has a login for it, which files from Janus 0.2.0 lack.
    pub fn zookeeper_settings(&self) -> Result<String> {
        let has_login = read(&self.path(ZOOKEEPER_JAAS))?.contains("QuorumLearner");
        Ok([ZOOKEEPER_CLIENT_AUTH, if has_login { ZOOKEEPER_QUORUM_AUTH } else { "" }].concat())
    }

    pub fn copy_file_to(&self, name: &str, directory: &Path) -> Result<()> {
        write_private(&directory.join(name), &read(&self.path(name))?)
    }

    pub fn read_or_create_admin_password(&self) -> Result<String> {
        read_or_create(&self.path("admin.password"), &random_secret())
    }

    /// Stores the admin user's SCRAM credentials in a controller's metadata directory, so that the
    /// controller creates that user.
    pub fn write_initial_admin_user(&self, directory: &Path) -> Result<()> {
        use authentication::scram::{random_salt, salted_password};
        let (password, salt) = (self.read_or_create_admin_password()?, random_salt());
        let salted = salted_password(MECHANISM, password.as_bytes(), &salt, SCRAM_ITERATIONS);
        let admin =
            ScramCredential::from_salted_password(MECHANISM, &salted, salt, SCRAM_ITERATIONS);
        Ok(config::initial_users::write(directory, &[("admin".into(), MECHANISM, admin)])?)
    }

    fn load_or_create_ca(&self) -> Result<CertificateAuthority> {
        let (certificate, key) = (self.path("ca.pem"), self.path("ca-key.pem"));
        // Create a CA only if none of these files exists, because a new CA would not match
        // certificates that were already issued.
        if [&certificate, &key, &self.path("admin.pem")].iter().all(|path| !path.exists()) {
            let authority = generate_ca()?;
            write_private(&key, &authority.key)?;
            write_private(&certificate, &authority.certificate)?;
        }
        let read = |path| read(path).context("the CA is incomplete; restore the missing file");
        Ok(CertificateAuthority { certificate: read(&certificate)?, key: read(&key)? })
    }

    fn write_client_files(&self) -> Result<()> {
        let password = self.read_or_create_admin_password()?;
        let common =
            [("security.protocol", "SASL_SSL".into()), ("sasl.mechanism", MECHANISM.name().into())];
        let login = [("sasl.jaas.config", scram_login("admin", &password))];
        let java = [&common[..], &login, &ssl_store_settings(&self.0, "admin.pem")].concat();
        read_or_create(&self.path(CLIENT_PROPERTIES), &render(&java))?;
        let librdkafka = [
            ("sasl.username", "admin".into()),
            ("sasl.password", password),
            ("ssl.ca.location", self.path("ca.pem").display().to_string()),
        ];
        read_or_create(
            &self.path(LIBRDKAFKA_PROPERTIES),
            &render(&[&common[..], &librdkafka].concat()),
        )?;
        Ok(())
    }
}

/// Makes the generated client files of a directory that was moved or copied name its own certificates.
pub(crate) fn follow_move(directory: &Path) -> Result<()> {
    let (here, path) = (std::path::absolute(directory)?, directory.join(CLIENT_PROPERTIES));
    let Ok(file) = config::client_properties::read(&path) else { return Ok(()) };
    let stored = |key: &str| file.get(key).map(PathBuf::from).unwrap_or_default();
    let (trusted, own) = (stored("ssl.truststore.location"), stored("ssl.keystore.location"));
    let before = trusted.parent().unwrap_or(&here);
    let is_generated = trusted.ends_with("ca.pem") && own == before.join("admin.pem");
    if !is_generated || before.canonicalize().ok() == here.canonicalize().ok() {
        return Ok(());
    }
    let librdkafka = directory.join(LIBRDKAFKA_PROPERTIES);
    if let Ok(text) = read(&librdkafka) {
        let [old, new] = [before, &here].map(|it| format!("={}", it.join("ca.pem").display()));
        write_private(&librdkafka, &text.replace(&old, &new))?;
    }
    let text = ["ca.pem", "admin.pem"].iter().fold(read(&path)?, |text, name| {
        text.replace(&escape(&before.join(name)), &escape(&here.join(name)))
    });
    write_private(&path, &text)
}

pub(crate) fn generate_ca() -> Result<CertificateAuthority> {
    let name = format!("Janus CA {}", Uuid::new_v4().simple());
    CertificateAuthority::generate(&name).context("cannot create a CA")
}

/// Formats a user's credentials as the `--add-scram` argument for formatting storage.
pub fn scram_argument(user: &str, password: &str) -> String {
    format!("{}=[name={user},password={password}]", MECHANISM.name())
}

/// Formats a user's SCRAM login as a `sasl.jaas.config` value.
pub fn scram_login(user: &str, password: &str) -> String {
    format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{user}\" \
         password=\"{password}\";"
    )
}

/// The TLS, SASL and ACL settings of brokers and controllers, in either metadata mode. They contain
/// no password.
pub(crate) fn server_settings(directory: &Path) -> Vec<(&'static str, String)> {
    let fixed = [
        ("listener.security.protocol.map", "CLIENT:SASL_SSL,REPLICATION:SASL_SSL,CONTROLLER:SSL"),
        ("inter.broker.listener.name", "REPLICATION"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512,SCRAM-SHA-256"),
        ("ssl.client.auth", "required"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:admin"),
        ("zookeeper.set.acl", "true"),
    ];
    let mut settings = Vec::from(fixed.map(|(key, value)| (key, value.to_owned())));
    settings.extend(ssl_store_settings(directory, "server.pem"));
    settings.push(("janus.jaas.file", escape(&directory.join("jaas.conf"))));
    settings
}

fn ssl_store_settings(directory: &Path, key_store: &str) -> [(&'static str, String); 4] {
    [
        ("ssl.truststore.type", "PEM".into()),
        ("ssl.truststore.location", escape(&directory.join("ca.pem"))),
        ("ssl.keystore.type", "PEM".into()),
        ("ssl.keystore.location", escape(&directory.join(key_store))),
    ]
}

/// Escapes a path for a properties file, which Java reads as Latin-1.
fn escape(path: &Path) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    path.to_string_lossy().encode_utf16().map(escape).collect()
}

fn render(settings: &[(&str, String)]) -> String {
    settings.iter().flat_map(|(key, value)| [*key, "=", value, "\n"]).collect()
}

pub(crate) fn check_host(host: &str) -> Result<(), UsageError> {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    if host.parse::<IpAddr>().is_ok() || host.split('.').all(is_label) {
        return Ok(());
    }
    Err(UsageError::new(format!(
        "invalid host {host:?}; use a host name or IP address without a port"
    )))
}

/// Creates a directory that neither other users nor git see into. An existing one stays as it is, because
/// it may have other uses.
pub fn create_private_directory(directory: &Path) -> Result<()> {
    match directory.exists() {
        true => Ok(()),
        false => write_private(&directory.join(IGNORE_FILE), IGNORE_ALL),
    }
}

/// Removes a directory of [`create_private_directory`], or another one, if nothing else is left in it.
pub fn remove_directory_if_unused(directory: &Path) {
    let (ignore, entries) = (directory.join(IGNORE_FILE), fs::read_dir(directory));
    if entries.is_ok_and(|it| it.count() == 1) && read(&ignore).is_ok_and(|it| it == IGNORE_ALL) {
        fs::remove_file(ignore).ok();
    }
    fs::remove_dir(directory).ok();
}

pub fn random_secret() -> String {
    format!("{}{}\n", Uuid::new_v4().simple(), Uuid::new_v4().simple())
}

/// Returns the trimmed content of a private file, which is created from `initial` if it is missing.
pub fn read_or_create(path: &Path, initial: &str) -> Result<String> {
    if !path.exists() {
        write_private(path, initial)?;
    }
    Ok(read(path)?.trim().to_owned())
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Writes a file that only this user can read, and creates its directory.
pub fn write_private(path: &Path, text: &str) -> Result<()> {
    let write = || -> std::io::Result<()> {
        let directory = path.parent().unwrap_or(Path::new("."));
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        atomic_file::write_private(path, text.as_bytes())
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(directory: &Path, host: &str, renew: bool) -> Result<SecurityFiles> {
        let hosts = &[host.to_owned()];
        SecurityFiles::create_or_update(
            directory,
            &CertificateOptions { hosts, install_directory: None, days: 1, renew },
        )
    }

    #[test]
    fn a_second_run_adds_hosts_and_only_renewal_replaces_certificates() {
        let directory = tempfile::tempdir().unwrap();
        let files = create(directory.path(), "a", false).unwrap();
        let names = ["hosts/a/server.pem", "ca.pem", "ca-key.pem", "secret", CLIENT_PROPERTIES];
        let contents = || names.map(|name| read(&files.path(name)).unwrap());
        let before = contents();
        create(directory.path(), "a", false).unwrap();
        create(directory.path(), "::1", false).unwrap();
        assert_eq!(contents(), before);
        assert_eq!(read(&files.path("hosts/::1/secret")).unwrap(), before[3].trim());
        create(directory.path(), "a", true).unwrap();
        assert_ne!(contents()[0], before[0]);
        assert_eq!(contents()[1..], before[1..]);

        fs::remove_file(files.path("ca-key.pem")).unwrap();
        let error = create(directory.path(), "b", false).unwrap_err();
        assert!(format!("{error:#}").contains("ca-key.pem"), "{error:#}");
        assert_eq!(read(&files.path("ca.pem")).unwrap(), before[1]);
    }

    #[test]
    fn an_invalid_host_writes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        for host in ["", "..", "a/b", "a:9092", "a b"] {
            assert!(
                create(directory.path(), host, false).unwrap_err().is::<UsageError>(),
                "{host}"
            );
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn any_directory_name_survives_the_properties_file() {
        let directory = tempfile::tempdir().unwrap();
        let files = create(&directory.path().join("caf\u{e9} \\n=#"), "a", false).unwrap();
        let properties = config::client_properties::read(&files.path(CLIENT_PROPERTIES)).unwrap();
        assert_eq!(Path::new(&properties["ssl.truststore.location"]), files.path("ca.pem"));
    }
}
