//! Generates the API tables from the versions that the broker serves.

use kafka::{ApiKey, SERVED, SupportedApi, find_supported_api};
use tests::manual::{assert_or_update_generated, table};

#[test]
fn the_compatibility_reference_is_current() {
    let mut page = table(
        "Supported APIs",
        ["Key", "API", "Versions", "Notes"],
        SERVED.iter().map(api_table_row),
    );
    let others = ApiKey::ALL.iter().filter(|key| find_supported_api(**key).is_none());
    let (extensions, others): (Vec<ApiKey>, _) = others.partition(|key| key.is_janus_specific());
    let names = |keys: Vec<ApiKey>| Vec::from_iter(keys.iter().map(|key| key.name())).join(", ");
    page += &format!(
        "\n## Janus's own APIs\n\nBrokers serve these APIs for the `janus` tool, but do not \
         advertise them.\n\n{}.\n",
        names(extensions)
    );
    page += &format!(
        "\n## Unsupported APIs\n\nBrokers do not advertise these APIs. Some are used only between \
         Kafka's own servers.\n\n{}.\n",
        names(others)
    );
    assert_or_update_generated("docs/reference/compatibility.md", &page);
}

fn api_table_row(api: &SupportedApi) -> [String; 4] {
    let SupportedApi { key, min, max, advertised_min } = *api;
    let versions = if min == max { min.to_string() } else { format!("{min}-{max}") };
    let note = match advertised_min < min {
        true => format!("Advertised from version {advertised_min}, for older clients"),
        false => String::new(),
    };
    [key.code().to_string(), key.name().into(), versions, note]
}
