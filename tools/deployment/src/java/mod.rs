//! Finds Java and ZooKeeper on this machine.

use std::cmp::Reverse;
use std::env;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

#[cfg(test)]
mod tests;

/// The names and contents of the logging configuration files that must be on the class path of
/// [`ZooKeeperInstallation::Release`].
pub const LOGGING: [(&str, &str); 2] = [
    ("logback.xml", include_str!("logback.xml")),
    ("log4j.properties", include_str!("log4j.properties")),
];

/// Common Java installation directories, relative to the root directory. A final `*` matches any
/// suffix.
const JAVA_HOMES: [&str; 4] = ["usr/lib/jvm/*", "usr/lib64/jvm/*", "usr/java/*", "opt/java/*"];
const ZOOKEEPER_HOMES: [&str; 5] = [
    "opt/zookeeper*",
    "opt/apache-zookeeper*",
    "usr/local/zookeeper*",
    "usr/local/apache-zookeeper*",
    "usr/lib/zookeeper",
];
const KAFKA_HOMES: [&str; 2] = ["opt/kafka*", "usr/local/kafka*"];
/// Where Debian's ZooKeeper package keeps its scripts. Its jars are in another directory.
const PACKAGE_HOME: &str = "usr/share/zookeeper";
const PACKAGE_JARS: &str = "usr/share/java";

/// A program that is not installed, with the places that were searched.
#[derive(Debug, thiserror::Error)]
pub enum NotFound {
    #[error(
        "Java not found in {}; install it (on Debian: `apt-get install default-jre-headless`), or \
         set JAVA_HOME to its directory",
        .0.join(", ")
    )]
    Java(Vec<String>),
    #[error(
        "ZooKeeper not found in {}; install it (on Debian: `apt-get install zookeeper`), or set \
         ZOOKEEPER_HOME to an unpacked binary release of Apache ZooKeeper or Apache Kafka 3",
        .0.join(", ")
    )]
    ZooKeeper(Vec<String>),
    #[error(
        "ZooKeeper not found in ZOOKEEPER_HOME ({0}); set it to an unpacked binary release of \
         Apache ZooKeeper or Apache Kafka 3, or unset it"
    )]
    Home(String),
    #[error(
        "ZooKeeper is no longer in {home}; install it there again, or delete {record} to use \
         another installation, which must not be an older version"
    )]
    Recorded { home: String, record: String },
}

/// A directory with ZooKeeper's jars.
#[derive(Debug, PartialEq, Eq)]
pub enum ZooKeeperInstallation {
    /// Debian's ZooKeeper package. Its jar directory is shared with other packages, so the
    /// ZooKeeper jar's manifest lists the dependencies.
    Package(PathBuf),
    /// A release of Apache ZooKeeper or Apache Kafka. All jars in the directory belong to it.
    Release(PathBuf),
}

impl ZooKeeperInstallation {
    fn in_home(home: &Path) -> Option<Self> {
        if home.join("zookeeper.jar").is_file() {
            return Some(Self::Package(home.to_owned()));
        }
        let directories = ["lib", "libs"].map(|it| home.join(it));
        directories.into_iter().find(|it| server_version(it).is_some()).map(Self::Release)
    }

    fn version(&self) -> Option<Vec<u32>> {
        match self {
            Self::Package(_) => None,
            Self::Release(jars) => server_version(jars),
        }
    }

    /// The installation directory, as passed to `in_home`.
    pub fn home(&self) -> &Path {
        match self {
            Self::Package(jars) => jars,
            Self::Release(jars) => jars.parent().unwrap_or(jars),
        }
    }

    /// The class path, without the logging configuration.
    pub fn class_path(&self) -> String {
        match self {
            Self::Package(jars) => {
                format!("{0}/zookeeper.jar:{0}/slf4j-simple.jar", jars.display())
            }
            Self::Release(jars) => format!("{}/*", jars.display()),
        }
    }
}

/// A search location: its name in the error message, and its candidate directories.
type Location = (String, Vec<PathBuf>);

/// The environment variables and file system root in which to search for Java and ZooKeeper.
pub struct InstallationFinder {
    root: PathBuf,
    variables: Vec<(OsString, OsString)>,
}

impl InstallationFinder {
    pub fn of_this_process() -> Self {
        Self { root: "/".into(), variables: env::vars_os().collect() }
    }

    /// Finds the `java` executable.
    pub fn java(&self) -> Result<PathBuf, NotFound> {
        self.java_where(|_| true)
    }

    /// Like [`Self::java`], but skips installations that a systemd unit of a deployment cannot use.
    pub fn java_for_service(&self, on_skip: impl Fn(&Path)) -> Result<PathBuf, NotFound> {
        self.java_where(|java| {
            let is_usable = self.is_usable_by_service(java)
                && java.canonicalize().is_ok_and(|it| self.is_usable_by_service(&it));
            if !is_usable {
                on_skip(java);
            }
            is_usable
        })
    }

    /// The unit hides home and temporary directories, and systemd interprets other characters.
    fn is_usable_by_service(&self, path: &Path) -> bool {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "/._+:-".contains(it);
        path.strip_prefix(&self.root).is_ok_and(|path| {
            path.to_str().is_some_and(|it| it.chars().all(is_plain))
                && !["home", "root", "tmp", "var/tmp"].iter().any(|it| path.starts_with(it))
        })
    }

    fn java_where(&self, accepts: impl Fn(&Path) -> bool) -> Result<PathBuf, NotFound> {
        let in_home =
            |(name, homes): Location| (name, homes.iter().map(|it| it.join("bin")).collect());
        let mut places = vec![
            in_home(self.location_from_variable("JAVA_HOME")),
            ("PATH".into(), self.path_directories()),
        ];
        places.extend(JAVA_HOMES.map(|it| in_home(self.location_from_pattern(it))));
        find_first(places, |bin| {
            Some(bin.join("java")).filter(|it| is_executable(it) && accepts(it))
        })
        .map_err(NotFound::Java)
    }

    /// Finds ZooKeeper's jars, falling back to those bundled with Kafka.
    pub fn zookeeper(&self) -> Result<ZooKeeperInstallation, NotFound> {
        if let Some(home) = self.variable("ZOOKEEPER_HOME").map(Path::new) {
            let package =
                (home == self.root.join(PACKAGE_HOME)).then(|| self.root.join(PACKAGE_JARS));
            let found = ZooKeeperInstallation::in_home(home)
                .or_else(|| ZooKeeperInstallation::in_home(&package?));
            return found.ok_or_else(|| NotFound::Home(home.display().to_string()));
        }
        let places = vec![
            self.location_from_variable("ZOOKEEPER_HOME"),
            self.location_from_script("zkServer.sh"),
            self.location_from_pattern(PACKAGE_JARS),
            self.location_newest_zookeeper_first(&ZOOKEEPER_HOMES),
            self.location_from_variable("KAFKA_HOME"),
            self.location_from_script("zookeeper-server-start.sh"),
            self.location_newest_zookeeper_first(&KAFKA_HOMES),
        ];
        find_first(places, ZooKeeperInstallation::in_home).map_err(NotFound::ZooKeeper)
    }

    /// Returns the ZooKeeper installation named in the file `record`, or searches for one if the
    /// file is missing. A server must always restart with the same installation, because ZooKeeper
    /// 3.8.0 silently skips transactions in logs written by later versions.
    pub fn recorded_zookeeper(&self, record: &Path) -> Result<ZooKeeperInstallation, NotFound> {
        let Ok(home) = fs::read_to_string(record) else { return self.zookeeper() };
        let home = home.trim_end_matches('\n');
        ZooKeeperInstallation::in_home(Path::new(home)).ok_or_else(|| NotFound::Recorded {
            home: home.to_owned(),
            record: record.display().to_string(),
        })
    }

    fn variable(&self, name: &str) -> Option<&OsString> {
        let found = self.variables.iter().find(|(key, value)| key == name && !value.is_empty());
        found.map(|(_, value)| value)
    }

    fn path_directories(&self) -> Vec<PathBuf> {
        self.variable("PATH").into_iter().flat_map(env::split_paths).collect()
    }

    fn location_from_variable(&self, variable: &str) -> Location {
        match self.variable(variable).map(PathBuf::from) {
            Some(home) => (format!("{variable} ({})", home.display()), vec![home]),
            None => (format!("{variable} (not set)"), Vec::new()),
        }
    }

    /// Finds an installation directory by looking up `script` on the `PATH` and following symlinks
    /// to the `bin/` directory that contains it.
    fn location_from_script(&self, script: &str) -> Location {
        let found = self
            .path_directories()
            .into_iter()
            .map(|it| it.join(script))
            .find(|it| is_executable(it));
        let home = found.and_then(|it| Some(it.canonicalize().ok()?.ancestors().nth(2)?.into()));
        (format!("PATH ({script})"), Vec::from_iter(home))
    }

    /// Combines the directories that match `patterns` into one location, newest ZooKeeper first.
    fn location_newest_zookeeper_first(&self, patterns: &[&str]) -> Location {
        let (names, homes): (Vec<_>, Vec<_>) =
            patterns.iter().map(|it| self.location_from_pattern(it)).unzip();
        let mut homes = homes.concat();
        homes.sort_by_cached_key(|home| {
            Reverse(ZooKeeperInstallation::in_home(home).and_then(|it| it.version()))
        });
        (names.join(", "), homes)
    }

    fn location_from_pattern(&self, pattern: &str) -> Location {
        let path = self.root.join(pattern);
        let name = path.display().to_string();
        let homes = match (name.strip_suffix('*'), path.parent()) {
            (Some(prefix), Some(parent)) => {
                let mut homes = entries(parent);
                homes.retain(|it| it.to_string_lossy().starts_with(prefix));
                homes
            }
            _ => vec![path.clone()],
        };
        (name, homes)
    }
}

/// The version in the name of the server's jar, if the directory has one.
fn server_version(jars: &Path) -> Option<Vec<u32>> {
    entries(jars).iter().find_map(|jar| {
        let version =
            jar.file_name()?.to_str()?.strip_prefix("zookeeper-")?.strip_suffix(".jar")?;
        let numbers =
            version.split(|it: char| !it.is_ascii_digit()).map_while(|it| it.parse().ok());
        Some(Vec::from_iter(numbers.take(3))).filter(|it| !it.is_empty())
    })
}

/// Returns the first match of `find` in `places`. The error lists the places searched.
fn find_first<T>(
    places: Vec<Location>,
    find: impl Fn(&Path) -> Option<T>,
) -> Result<T, Vec<String>> {
    let found = places.iter().flat_map(|(_, directories)| directories).find_map(|it| find(it));
    found.ok_or_else(|| places.into_iter().map(|(name, _)| name).collect())
}

/// Lists a directory, sorted by name. Empty if it cannot be read.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|it| it.path()).collect();
    paths.sort();
    paths
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}
