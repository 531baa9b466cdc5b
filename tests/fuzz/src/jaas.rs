//! Fuzzes the parsers of `sasl.jaas.config` values and JAAS files.

use authentication::jaas;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let entry = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username=a password="b\"\\\n\101" user_a='c';"#;
    let file = format!(
        "// A comment.\nKafkaServer {{\n  {entry}\n}};\n/* Another. */ Client {{ {entry} {entry} }};\n"
    );
    vec![entry.into(), file.into()]
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    let text = String::from_utf8_lossy(input);
    let entry = jaas::parse_entry(&text)
        .map(|entry| entry.check_class_supported().is_ok() && entry.credentials().is_some());
    let results = [entry.map(drop), jaas::parse_file(&text).map(drop)];
    results.map(|result| result.map_err(|error| error.to_string())).into_iter().find_map(Result::ok)
}
