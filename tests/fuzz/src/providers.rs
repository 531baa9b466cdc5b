//! Fuzzes config provider variables. Only the environment provider is declared, so no file is read.

use config::providers::Providers;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    vec!["a=\"${env:A}\" ${other:/path:key} ${plain} ${env::A} ${".into()]
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    let text = String::from_utf8_lossy(input);
    assert_eq!(Providers::default().substitute_variables("key", &text).unwrap(), text);
    let class = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
    let settings =
        [("config.providers", "env"), ("config.providers.env.class", class), ("A", "${env:A}")];
    let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    Providers::new(&settings, &settings).unwrap().substitute_variables("key", &text).ok().map(drop)
}
