//! Tests that each security setting either takes effect or is rejected with an error that names it.

use config::{ConfigErrors, Role, ServerConfig};
use startup::{ListenerSecurity, ServerCredentials};
use tls::issue::CertificateAuthority;

const SASL: &str = "listeners=SASL_PLAINTEXT://127.0.0.1:2,PLAINTEXT://127.0.0.1:1";
const AUTHORIZER: &str = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
const PLAIN: &str =
    "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"hunter2\";";

/// Loads a broker's first listener. An entry of `settings` that starts with `KAFKA_` is passed as
/// an environment variable, and any other as an `--override`.
fn load(settings: &[&str]) -> Result<(ServerCredentials, ListenerSecurity), ConfigErrors> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        "node.id=1\nlisteners=PLAINTEXT://127.0.0.1:1\ncontroller.quorum.voters=9@127.0.0.1:9",
    )
    .unwrap();
    let (variables, overrides): (Vec<_>, Vec<_>) =
        settings.iter().map(ToString::to_string).partition(|it| it.starts_with("KAFKA_"));
    let variables = variables
        .iter()
        .filter_map(|it| it.split_once('='))
        .map(|(name, value)| (name.into(), value.into()));
    let server = ServerConfig::load(Role::Broker, file.path(), &overrides, variables)?;
    assert!(!format!("{server:?} {:?}", server.settings.warnings()).contains("hunter2"));
    let security = ServerCredentials::load(Role::Broker, &server)?;
    let listener =
        security.load_listener(&server.settings, &server.listeners.listeners[0], None)?;
    Ok((security, listener))
}

#[test]
fn a_certificate_is_a_condition_for_its_last_two_weeks() {
    let authority = CertificateAuthority::generate("authority").unwrap();
    let conditions = |days| {
        let file = tempfile::NamedTempFile::new().unwrap();
        let pem = authority.issue_pem_key_store("server", &["localhost"], days).unwrap();
        std::fs::write(&file, pem).unwrap();
        let location = format!("ssl.keystore.location={}", file.path().display());
        let settings = ["janus.metrics.ssl.enable=true", "ssl.keystore.type=PEM", &location];
        let (security, _) = load(&settings).unwrap_or_else(|errors| panic!("{errors}"));
        security.condition_monitor().check(|_| {})
    };
    assert_eq!(conditions(15), []);
    let [condition] = <[_; 1]>::try_from(conditions(13)).unwrap();
    assert_eq!((&*condition.name, condition.count), ("certificate_expiring", 1));
    let message = &condition.messages[0];
    assert!(message.starts_with("the certificate of CN=server in the key store of "), "{message}");
}

#[test]
fn invalid_security_settings_are_rejected_without_showing_passwords() {
    let scram = "sasl.enabled.mechanisms=SCRAM-SHA-512";
    let variable = format!("sasl.jaas.config={}", PLAIN.replace("hunter2", "${env:PASSWORD}"));
    let cases: &[(&[&str], &str)] = &[
        (
            &["security.inter.broker.protocol=SASL_SSL"],
            "security.inter.broker.protocol is SASL_SSL",
        ),
        (
            &["listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL"],
            "janus.cluster.secret.file",
        ),
        (&["listeners=SSL://127.0.0.1:1"], "ssl.keystore.location: TLS requires"),
        (&["janus.metrics.ssl.enable=true"], "ssl.keystore.location: TLS requires"),
        (
            &["listeners=SASL_PLAINTEXT://127.0.0.1:1", scram],
            "sasl.mechanism.inter.broker.protocol",
        ),
        (&[SASL], "sasl.enabled.mechanisms: SASL mechanism GSSAPI"),
        (&[SASL, "sasl.kerberos.principal.to.local.rules=RULE:[1:$2]"], "local.rules: rule 1 has"),
        (&[SASL, "sasl.enabled.mechanisms="], "sasl.enabled.mechanisms"),
        (&[SASL, "sasl.enabled.mechanisms=PLAIN"], "PLAIN has no users"),
        (&[SASL, "sasl.enabled.mechanisms=PLAIN", &variable], "option user_a is a variable"),
        (&[SASL, "sasl.enabled.mechanisms=OAUTHBEARER"], "sasl.oauthbearer.jwks.endpoint.url"),
        (&[SASL, scram, "delegation.token.secret.key=hunter2"], "delegation tokens"),
        (&[SASL, scram, "principal.builder.class=a.B"], "principal.builder.class: Janus cannot"),
        (&[SASL, scram, "sasl.server.callback.handler.class=a.B"], "handler.class: Janus cannot"),
        (&[SASL, scram, "sasl.jaas.config=a.Ldap required p=hunter2;"], "login module a.Ldap"),
        (&[SASL, scram, "listener.name.typo.ssl.client.auth=required"], "unknown listener"),
        (&[SASL, scram, "listener.name.sasl_plaintext.sasl.typo=hunter2"], "unknown key"),
        (&["ssl.key.pasword=hunter2"], "did you mean"),
        (&["zookeeper.set.acl=true"], "zookeeper.set.acl: this server has no"),
        (
            &["zookeeper.ssl.client.enable=true", "zookeeper.ssl.crl.enable=true"],
            "crl.enable: this value",
        ),
        (&["KAFKA_AUTHORISER_CLASS_NAME=a.B"], "did you mean KAFKA_AUTHORIZER_CLASS_NAME?"),
        (&["KAFKA_CFG_AUTHORIZER_CLASS=a.B"], "did you mean KAFKA_AUTHORIZER_CLASS_NAME?"),
        (&["KAFKA_SSL_CLIENTAUTH=required"], "did you mean KAFKA_SSL_CLIENT_AUTH?"),
        (&["KAFKA_SSL_KEY_PASWORD=hunter2"], "did you mean KAFKA_SSL_KEY_PASSWORD?"),
        (&["KAFKA_ZOOKEEPER_SET_ACLS=true"], "did you mean KAFKA_ZOOKEEPER_SET_ACL?"),
        (&[SASL, scram, "listener.name.metrics.ssl.client.auth=required"], "without TLS"),
        (&[SASL, scram, "listener.name.plaintext.ssl.client.auth=required"], "without TLS"),
        (&[SASL, scram, "listener.name.plaintext.sasl.enabled.mechanisms=PLAIN"], "without SASL"),
        (
            &[SASL, scram, "listener.name.sasl_plaintext.plain.ssl.client.auth=required"],
            "one mechanism",
        ),
        (&[AUTHORIZER, "super.users=User:a,User:b"], "a comma does not separate"),
        (&[AUTHORIZER, "super.users=user:a"], "must be written as User"),
        (&["KAFKA_CLIENT_PASSWORDS=hunter2"], "KAFKA_CLIENT_PASSWORDS"),
        (&["KAFKA_OPTS=-Djava.security.auth.login.config=/missing"], "KAFKA_OPTS: janus.jaas.file"),
    ];
    for (settings, expected) in cases {
        let error =
            load(settings).err().unwrap_or_else(|| panic!("accepted {settings:?}")).to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{settings:?}: {error}");
        if settings.iter().all(|it| !it.starts_with("KAFKA_")) {
            let error = check_elsewhere(settings).expect_err(expected).to_string();
            assert!(error.contains(expected), "on another machine, {settings:?}: {error}");
        }
    }
}

fn check_elsewhere(settings: &[&str]) -> Result<(), ConfigErrors> {
    let mut text = format!("node.id=1\ncontroller.quorum.voters=9@a:9\n{}\n", settings.join("\n"));
    if !text.contains("\nlisteners=") {
        text += "listeners=PLAINTEXT://127.0.0.1:1";
    }
    startup::check_for_another_machine(Role::Broker, &text, "file").map(drop)
}

#[test]
fn the_files_and_variables_of_another_machine_need_not_be_here() {
    let package = "org.apache.kafka.common.config.provider";
    let providers = format!(
        "config.providers=file,env\nconfig.providers.file.class={package}.FileConfigProvider\n\
         config.providers.file.param.allowed.paths=/missing\n\
         config.providers.env.class={package}.EnvVarConfigProvider"
    );
    let secured = "listeners=SASL_SSL://a:1\nssl.keystore.location=/missing\n\
                   ssl.truststore.location=/missing\njanus.cluster.secret.file=/missing\n\
                   sasl.enabled.mechanisms=PLAIN";
    for settings in [
        &[secured, "janus.jaas.file=/missing", "ssl.key.password=${file:/missing:key}"][..],
        &[secured, "listener.name.sasl_ssl.plain.sasl.jaas.config=${file:/missing:jaas}"],
        &["listeners=${env:MISSING}", "num.io.threads=${env:MISSING}", "log.dirs=/etc/passwd"],
    ] {
        assert_eq!(check_elsewhere(&[&[&*providers], settings].concat()), Ok(()), "{settings:?}");
    }
    assert!(check_elsewhere(&[&providers, "num.io.thread=${env:MISSING}"]).is_err());
}

#[test]
fn the_jaas_file_that_will_be_installed_is_checked() {
    let directory = tempfile::tempdir().unwrap();
    let check = |jaas: &str, setting: &str| {
        std::fs::write(directory.path().join("jaas.conf"), jaas).unwrap();
        let text = format!(
            "node.id=1\ncontroller.quorum.voters=9@a:9\n{SASL}\nsasl.enabled.mechanisms=PLAIN\n\
             janus.jaas.file=/etc/janus/jaas.conf\n{setting}"
        );
        let file = directory.path().join("broker.properties");
        let checked =
            startup::check_for_another_machine(Role::Broker, &text, file.to_str().unwrap());
        checked.err().map(|it| it.to_string()).unwrap_or_default()
    };
    let section = |entry: &str| format!("KafkaServer {{ {entry} }};");
    let without_users = PLAIN.replace("user_a", "password");
    for (jaas, setting, expected) in [
        (String::new(), String::new(), "PLAIN has no users"),
        (section(&without_users), String::new(), "PLAIN has no users"),
        (String::new(), format!("sasl.jaas.config={without_users}"), "PLAIN has no users"),
        (String::new(), "sasl.jaas.config=nonsense".into(), "write CLASS required"),
        (section("com.example.Login required;"), String::new(), "com.example.Login"),
        (section(&PLAIN.replace("hunter2", "${a}")), String::new(), "Java system property"),
        ("KafkaServer {".into(), String::new(), "provide a readable JAAS file"),
    ] {
        let error = check(&jaas, &setting);
        assert!(error.contains(expected) && !error.contains("hunter2"), "{expected}: {error}");
    }
    assert_eq!(check(&section(PLAIN), ""), "");
    assert_eq!(check("", &format!("sasl.jaas.config={PLAIN}")), "");
}

#[test]
fn an_oauth_listener_needs_an_issuer_unless_that_is_waived() {
    let oauth = [SASL, "sasl.enabled.mechanisms=OAUTHBEARER"];
    let url = "sasl.oauthbearer.jwks.endpoint.url=https://idp.example";
    let check = |more: &[&str]| check_elsewhere(&[&oauth[..], &[url], more].concat());
    let required = "sasl.oauthbearer.allow.unverified.issuer=false";
    assert!(check(&[required]).unwrap_err().to_string().contains("expected.issuer: it is not set"));
    assert_eq!(check(&[required, "sasl.oauthbearer.expected.issuer=a"]), Ok(()));
    assert_eq!(check(&["sasl.oauthbearer.allow.unverified.issuer=true"]), Ok(()));
    assert!(check(&[]).is_err());
}

#[test]
fn writing_out_a_listed_default_changes_no_verdict() {
    let oauth = "sasl.enabled.mechanisms=OAUTHBEARER";
    let url = "sasl.oauthbearer.jwks.endpoint.url=https://idp.example";
    let tls =
        "listeners=SSL://127.0.0.1:1\nssl.keystore.location=/k\ninter.broker.listener.name=SSL";
    for base in [
        &[][..],
        &[SASL, oauth],
        &[SASL, oauth, url],
        &[SASL, oauth, url, "sasl.oauthbearer.expected.issuer=a"],
        &[tls, "ssl.client.auth=required"],
        &[AUTHORIZER, "janus.cluster.secret.file=/s"],
        &["listeners=PLAINTEXT://a:1"],
    ] {
        let (is_accepted, text) = (check_elsewhere(base).is_ok(), base.join("\n"));
        let is_listed = |it: &&config::Key| {
            it.usage == config::KeySupport::Used && it.adapted_default.is_none()
        };
        // Kafka rejects both keys for the inter-broker listener together.
        let is_unset = |name: &str| {
            !text.contains(&format!("{name}=")) && name != "security.inter.broker.protocol"
        };
        let unset = config::server_keys().filter(is_listed).filter(|it| is_unset(it.name));
        let identity = ["listeners", "node.id", "broker.id", "controller.quorum.voters"];
        let defaults = unset.filter(|it| !identity.contains(&it.name));
        let lines =
            Vec::from_iter(defaults.filter_map(|it| Some(format!("{}={}", it.name, it.default?))));
        let written = check_elsewhere(&[base, &[&lines.join("\n")]].concat());
        assert_eq!(written.is_ok(), is_accepted, "{base:?}: {written:?}");
    }
}

#[test]
fn a_listener_name_that_was_read_as_part_of_the_key_is_spelled_out() {
    let error = load(&[
        "listeners=INTERNAL_SSL://127.0.0.1:1",
        "listener.security.protocol.map=INTERNAL_SSL:SSL",
        "KAFKA_LISTENER_NAME_INTERNAL_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM=",
    ]);
    let error = error.err().unwrap().to_string();
    assert!(error.contains("write KAFKA_LISTENER_NAME_INTERNAL__SSL_SSL_ENDPOINT_"), "{error}");
}

#[test]
fn quotes_in_the_file_of_a_provider_get_a_warning() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "key=\"hunter2\"").unwrap();
    let text = format!(
        "node.id=1\nconfig.providers=file\nssl.key.password=${{file:{}:key}}\n\
         config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider",
        file.path().display()
    );
    let warnings = config::Settings::from_text(&text, "file", &[]).unwrap().warnings().concat();
    assert!(warnings.contains("quotes") && !warnings.contains("hunter2"), "{warnings}");
}

#[test]
fn variables_jaas_files_and_the_controller_protocol_take_effect() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let client =
        "org.apache.zookeeper.server.auth.DigestLoginModule required username=u password=p;";
    std::fs::write(
        &file,
        format!("sasl_plaintext.KafkaServer {{ {PLAIN} }}; Client {{ {client} }};"),
    )
    .unwrap();
    let (security, listener) = load(&[
        SASL,
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SSL",
        "sasl.oauthbearer.assertion.private.key.passphrase=hunter2",
        "KAFKA_LISTENER_NAME_SASL__PLAINTEXT_SASL_ENABLED_MECHANISMS=PLAIN,SCRAM-SHA-256",
        "KAFKA_CFG_LISTENER_NAME_SASL_PLAINTEXT_SCRAM_SHA_256_CONNECTIONS_MAX_REAUTH_MS=7",
        "KAFKA_SSL_PORT=9093",
        "KAFKA_SECURITY_PROTOCOL=SASL_PLAINTEXT",
        &format!("KAFKA_OPTS=-Xmx1g -Djava.security.auth.login.config={}", file.path().display()),
    ])
    .unwrap();
    assert_eq!(
        listener.mechanisms.iter().map(|it| it.session_ms_max).collect::<Vec<_>>(),
        [None, Some(7)]
    );
    assert_eq!(security.zookeeper.login, Some(("u".into(), "p".into())));
    assert!(security.controllers.connector.is_some());
}

fn accepts_password(listener: &ListenerSecurity, password: &str) -> bool {
    let mut exchange = listener.mechanisms[0].verifier.start_exchange();
    exchange.step(format!("\0a\0{password}").as_bytes(), 0, |_, _| None).is_ok()
}

#[test]
fn only_an_entry_with_a_mechanism_prefix_overrides_the_jaas_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("KafkaServer {{ {PLAIN} }};")).unwrap();
    let path = format!("janus.jaas.file={}", file.path().display());
    for (prefix, overrides) in [
        ("", false),
        ("listener.name.sasl_plaintext.", false),
        ("listener.name.sasl_plaintext.plain.", true),
    ] {
        let entry = format!("{prefix}sasl.jaas.config={}", PLAIN.replace("hunter2", "other"));
        let (_, listener) = load(&[SASL, "sasl.enabled.mechanisms=PLAIN", &path, &entry]).unwrap();
        assert_eq!(
            ["other", "hunter2"].map(|it| accepts_password(&listener, it)),
            [overrides, !overrides]
        );
    }
}

#[test]
fn config_providers_supply_passwords_or_report_what_is_missing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display().to_string();
    for (name, text) in [("allowed", "a=hunter2\nb=hunter"), ("digit", "2")] {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    let package = "org.apache.kafka.common.config.provider";
    let with = |password: &str| {
        load(&[
            SASL,
            "sasl.enabled.mechanisms=PLAIN",
            &format!(
                "sasl.jaas.config={}",
                PLAIN.replace("hunter2", &password.replace('@', &path))
            ),
            "config.providers=file,dir,env",
            &format!("config.providers.file.class={package}.FileConfigProvider"),
            &format!("config.providers.file.param.allowed.paths={path}/allowed"),
            &format!("config.providers.dir.class={package}.DirectoryConfigProvider"),
            &format!("KAFKA_CONFIG_PROVIDERS_ENV_CLASS={package}.EnvVarConfigProvider"),
            "config.providers.env.param.allowlist.pattern=KAFKA_A",
            "KAFKA_A=hunter2",
            "KAFKA_AB=hunter2",
        ])
    };
    for password in ["${file:@/allowed:a}", "${file:@/allowed:b}${dir:@:digit}", "${env:KAFKA_A}"] {
        assert!(accepts_password(&with(password).unwrap().1, "hunter2"), "{password}");
    }
    for (password, expected) in [
        ("${file:@/allowed:c}", "no such key"),
        ("${file:@/digit:a}", "allowed.paths"),
        ("${file:a}", "PATH:KEY"),
        ("${dir:@:missing}", "No such file"),
        ("${dir:@:./digit}", "not a file name"),
        ("${env:KAFKA_AB}", "allowlist.pattern"),
    ] {
        let error = with(password).err().unwrap().to_string();
        assert!(error.contains(expected) && !error.contains("hunter"), "{error}");
    }
    let class = format!("config.providers.file.class={package}.FileConfigProvider");
    for (line, expected) in [
        ("config.providers.file.param.allowed.path=a", "did you mean param.allowed.paths?"),
        (&format!("num.io.threads=${{file:{path}/allowed:a}}"), "resolves to an invalid value"),
    ] {
        let error = load(&["config.providers=file", &class, line]).err().unwrap().to_string();
        assert!(error.contains(expected) && !error.contains("hunter"), "{error}");
    }
    let custom = load(&["config.providers=vault", "config.providers.vault.class=a.B"]);
    assert!(custom.err().unwrap().to_string().contains("config.providers.vault.class"));
}
