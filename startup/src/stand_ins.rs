//! Stand-ins for the credentials of another machine.
//!
//! With them, [`crate::check_for_another_machine`] runs the code that a starting server runs, and
//! reads none of that machine's files.

use std::sync::LazyLock;

use authentication::jaas;
use grpc::auth::Secret;
use tls::Properties;
use tls::issue::CertificateAuthority;

const KEY_STORE: [&str; 3] =
    ["ssl.keystore.location", "ssl.keystore.key", "ssl.keystore.certificate.chain"];
const TRUST_STORE: [&str; 2] = ["ssl.truststore.location", "ssl.truststore.certificates"];

static PEM: LazyLock<[String; 2]> = LazyLock::new(|| {
    let authority = CertificateAuthority::generate("stand-in").expect("the name is valid");
    let key_store = authority.issue_pem_key_store("stand-in", &["localhost"], 1);
    [key_store.expect("the authority is valid"), authority.certificate]
});

/// Replaces the trust store, and the key store if there is one. Leaves a store that is both a file
/// and inline, so that it is rejected.
pub(crate) fn replace_stores(properties: &mut Properties) {
    for (keys, pem) in [(&KEY_STORE[..], &PEM[0]), (&TRUST_STORE[..], &PEM[1])] {
        let is_set = |key: &&str| properties.get(*key).is_some_and(|it| !it.is_empty());
        let (is_file, is_inline) = (is_set(&keys[0]), keys[1..].iter().any(is_set));
        if is_file != is_inline || !is_file && keys == TRUST_STORE {
            properties.retain(|key, _| !keys.contains(&key.as_str()));
            properties.insert(keys[1].into(), pem.clone());
        }
    }
}

pub(crate) fn secret() -> Secret {
    Secret::new(&[b'0'; 32]).expect("it is long enough")
}

/// A JAAS file with a login for every mechanism, and for ZooKeeper.
pub(crate) fn jaas_file(zookeeper_section: &str) -> jaas::File {
    let entry = |module: &str| {
        let options = "username=a password=a user_a=a unsecuredLoginStringClaim_sub=a";
        jaas::parse_entry(&format!("org.apache.{module}LoginModule required {options};"))
            .expect("the syntax is valid")
    };
    let modules = ["plain.Plain", "scram.Scram", "oauthbearer.OAuthBearer"];
    let server = modules.map(|it| entry(&format!("kafka.common.security.{it}")));
    let kerberos = "com.sun.security.auth.module.Krb5LoginModule required keyTab=a principal=a;";
    let server = server.into_iter().chain(jaas::parse_entry(kerberos)).collect();
    let zookeeper = vec![entry("zookeeper.server.auth.Digest")];
    [("KafkaServer".into(), server), (zookeeper_section.into(), zookeeper)].into()
}
