//! Which settings open a bucket. No test here makes a call.

use config::Settings;

use crate::mock::SECRET;
use crate::{assert_mentions, try_open};

const S3: &str = "url=s3://janus/prefix\nendpoint=http://127.0.0.1:9\n";
const KEYS: &str = "credentials=keys\naccess.key.id=ID\nsecret.access.key=the-secret-key\n";

#[test]
fn without_a_url_there_is_no_bucket() {
    assert!(try_open("").unwrap().is_none());
    assert!(try_open("url=").unwrap().is_none());
}

#[test]
fn a_wrong_setting_is_named_with_its_remedy() {
    let with_keys = |lines: &str| format!("{S3}{KEYS}{lines}");
    for (lines, setting, text) in [
        ("url=/var/tiers".into(), "url", "file:///DIRECTORY"),
        ("url=file://tiers".into(), "url", "three slashes"),
        ("url=file:///".into(), "url", "absolute path"),
        ("url=https://127.0.0.1/janus".into(), "url", "janus.remote.endpoint"),
        ("url=s3://".into(), "url", "name of the bucket"),
        ("url=s3://127.0.0.1:9/janus".into(), "url", "janus.remote.endpoint"),
        ("url=s3://janus/a/../b".into(), "url", "prefix"),
        (format!("url=s3://ID:{SECRET}@janus"), "url", "password"),
        ("url=file:///tiers\nregion=eu-west-1".into(), "region", "file://"),
        (format!("url=s3://janus\n{KEYS}"), "region", "janus.remote.endpoint"),
        (with_keys("region=eu/west"), "region", "eu-west-1"),
        (with_keys("endpoint=127.0.0.1:9"), "endpoint", "https://HOST:PORT"),
        (with_keys("endpoint=http://127.0.0.1:99999"), "endpoint", "port"),
        (with_keys(&format!("endpoint=http://ID:{SECRET}@127.0.0.1")), "endpoint", "password"),
        (S3.into(), "credentials", "keys, web-identity, container or instance"),
        (with_keys("access.key.id="), "access.key.id", "required"),
        (with_keys("access.key.id=I D"), "access.key.id", "space"),
        (with_keys("secret.access.key="), "secret.access.key", "required"),
        (with_keys("credentials=container"), "access.key.id", "no effect"),
        (with_keys("credentials.role.arn=role"), "credentials.role.arn", "no effect"),
        (
            format!("{S3}credentials=instance\ncredentials.endpoint=x"),
            "credentials.endpoint",
            "http",
        ),
        (with_keys("ssl.truststore.location=/missing.pem"), "ssl.truststore.location", "missing"),
    ] {
        let error = try_open(&lines).unwrap_err();
        assert_eq!(error.setting, format!("janus.remote.{setting}"), "{lines}");
        assert_mentions(&error, &[text]);
        assert!(!format!("{error:?}").contains(SECRET), "{error}");
    }
}

#[test]
fn the_secret_key_is_not_shown() {
    let bucket = try_open(&format!("{S3}{KEYS}")).unwrap().unwrap();
    assert_eq!(format!("{bucket:?}"), r#"S3 { url: "s3://janus/prefix", .. }"#);

    let name = "janus.remote.secret.access.key";
    let settings = Settings::from_text(&format!("node.id=1\n{name}={SECRET}"), "", &[]).unwrap();
    assert_eq!(settings.described_value(config::server_key(name).unwrap()), None);
    assert!(!format!("{settings:?}").contains(SECRET));
}
