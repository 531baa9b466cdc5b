//! Generates the API tables from the versions that the broker serves.

use kafka::{ApiKey, SERVED, SupportedApi, find_supported_api};
use tests::manual::{assert_generated, table};

#[test]
fn the_compatibility_reference_is_current() {
    let mut page =
        table("Supported APIs", ["Key", "API", "Versions", "Notes"], SERVED.iter().map(row));
    let others = ApiKey::ALL.iter().filter(|key| find_supported_api(**key).is_none());
    let others: Vec<&str> = others.map(|key| key.name()).collect();
    page += &format!(
        "\n## Unsupported APIs\n\nBrokers do not advertise these APIs. Some are used only between \
         Kafka's own servers.\n\n{}.\n",
        others.join(", ")
    );
    assert_generated("docs/reference/compatibility.md", &page);
}

fn row(api: &SupportedApi) -> [String; 4] {
    let SupportedApi { key, min, max, advertised_min } = *api;
    let versions = if min == max { min.to_string() } else { format!("{min}-{max}") };
    let note = match advertised_min < min {
        true => format!("Advertised from version {advertised_min}, for older clients"),
        false => String::new(),
    };
    [key.code().to_string(), key.name().into(), versions, note]
}
