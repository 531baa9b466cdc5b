//! The steps that follow a release, according to the table of releases in `releasing.md`.

use tests::Mode;
use tests::manual::{read, root};

use crate::sources::sources;

/// The version and commit of each release, newest first.
fn releases() -> Vec<(String, String)> {
    let page = read("docs/internals/releasing.md");
    let rows = page.lines().skip_while(|line| *line != "| Version | Commit |").skip(2);
    let release = |row: &str| {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        (cells[1].split(',').next().unwrap().to_owned(), cells[2].to_owned())
    };
    let releases = Vec::from_iter(rows.take_while(|row| row.starts_with('|')).map(release));
    assert!(!releases.is_empty(), "releasing.md has no table of releases");
    releases
}

#[test]
fn the_version_is_new_and_every_file_names_it() {
    let version = env!("CARGO_PKG_VERSION");
    assert!(releases().iter().all(|it| it.0 != version), "{version} is released; raise it");
    for (file, text) in [
        ("CHANGELOG.md", format!("\n## {version} ")),
        ("deploy/helm/Chart.yaml", format!("\nversion: {version}\nappVersion: \"{version}\"")),
        ("deploy/docker/Dockerfile", format!("image.version={version} ")),
    ] {
        assert!(read(file).contains(&text), "{file} lacks {text:?}");
    }
}

#[test]
fn the_upgrade_tests_cover_every_release() {
    let releases = releases();
    let newest = format!("\nRELEASED = {}\n", releases[0].1);
    assert!(
        read("tests/setup/tools.mk").contains(&newest),
        "tests/setup/tools.mk lacks {newest:?}"
    );
    let tests =
        String::from_iter(sources("tests/end-to-end/upgrades/fixtures").map(|(_, text)| text));
    for (version, commit) in releases {
        for mode in Mode::ALL {
            let fixture = format!("tests/fixtures/{commit}-{mode}.tar.gz");
            assert!(root().join(&fixture).exists(), "{version} has no {fixture}");
        }
        let call = format!("with_fixture_cluster(\"{commit}\"");
        assert!(tests.contains(&call), "no test starts the fixtures of {commit}");
    }
}
