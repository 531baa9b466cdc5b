//! Tests the search for Java and ZooKeeper on fake installations.

use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;

/// A fake machine to search for Java and ZooKeeper: a temporary root directory with `PATH` set to
/// its `bin` subdirectory.
struct FakeMachine {
    search: InstallationFinder,
    _root: TempDir,
}

impl FakeMachine {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let search =
            InstallationFinder { root: root.path().canonicalize().unwrap(), variables: Vec::new() };
        let mut machine = Self { search, _root: root };
        machine.set_variable("PATH", "bin");
        machine
    }

    fn set_variable(&mut self, name: &str, path: &str) {
        self.search.variables.push((name.into(), self.search.root.join(path).into()));
    }

    fn create_executable(&self, file: &str) -> PathBuf {
        let path = self.search.root.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    fn link(&self, name: &str, target: &Path) {
        fs::create_dir_all(self.search.root.join("bin")).unwrap();
        symlink(target, self.search.root.join("bin").join(name)).unwrap();
    }

    /// Searches the fake machine. Returns the Java path and ZooKeeper's class path, or the error,
    /// without the temporary root prefix.
    #[track_caller]
    fn find(&self) -> String {
        let root = &self.search.root;
        let found = self.search.zookeeper().and_then(|zookeeper| {
            Ok(format!("{}\n{}\n", self.search.java()?.display(), zookeeper.class_path()))
        });
        let found = found.unwrap_or_else(|error| format!("error: {error}\n"));
        found.replace(root.to_str().unwrap(), "")
    }
}

#[test]
fn each_zookeeper_takes_precedence_over_those_before_it() {
    let mut machine = FakeMachine::new();
    machine.create_executable("bin/java");
    let check = |machine: &FakeMachine, class_path: &str| {
        assert_eq!(machine.find(), format!("/bin/java\n{class_path}\n"));
    };
    machine.create_executable("opt/kafka_2.13-3.9.1/libs/zookeeper-3.8.4.jar");
    check(&machine, "/opt/kafka_2.13-3.9.1/libs/*");
    machine.create_executable("a/libs/zookeeper-3.8.4.jar");
    machine.link(
        "zookeeper-server-start.sh",
        &machine.create_executable("a/bin/zookeeper-server-start.sh"),
    );
    check(&machine, "/a/libs/*");
    machine.create_executable("b/libs/zookeeper-3.8.4.jar");
    machine.set_variable("KAFKA_HOME", "b");
    check(&machine, "/b/libs/*");
    machine.create_executable("opt/apache-zookeeper-3.9.3-bin/lib/zookeeper-3.9.3.jar");
    check(&machine, "/opt/apache-zookeeper-3.9.3-bin/lib/*");
    machine.create_executable("opt/zookeeper/lib/zookeeper-3.9.3.jar");
    check(&machine, "/opt/zookeeper/lib/*");
    machine.create_executable("usr/share/java/zookeeper.jar");
    check(&machine, "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar");
    machine.create_executable("c/lib/zookeeper-3.9.3.jar");
    machine.link("zkServer.sh", &machine.create_executable("c/bin/zkServer.sh"));
    check(&machine, "/c/lib/*");
    machine.create_executable("my zookeeper/lib/zookeeper-3.9.3.jar");
    machine.set_variable("ZOOKEEPER_HOME", "my zookeeper");
    check(&machine, "/my zookeeper/lib/*");
}

#[test]
fn debians_scripts_lead_to_its_jars_although_they_are_elsewhere() {
    let mut machine = FakeMachine::new();
    machine.create_executable("bin/java");
    machine.create_executable("usr/share/java/zookeeper.jar");
    machine.link("zkServer.sh", &machine.create_executable("usr/share/zookeeper/bin/zkServer.sh"));
    machine.set_variable("ZOOKEEPER_HOME", "usr/share/zookeeper");
    assert!(machine.find().contains("\n/usr/share/java/zookeeper.jar:"));
}

#[test]
fn each_java_takes_precedence_over_those_before_it() {
    let mut machine = FakeMachine::new();
    machine.create_executable("usr/share/java/zookeeper.jar");
    machine.set_variable("JAVA_HOME", "jdk");
    for java in
        ["opt/java/openjdk/bin/java", "usr/lib/jvm/jre/bin/java", "bin/java", "jdk/bin/java"]
    {
        machine.create_executable(java);
        assert_eq!(machine.find().lines().next().unwrap(), format!("/{java}"));
    }
}

#[test]
fn errors_name_the_places_and_the_variable() {
    let machine = FakeMachine::new();
    // Add two jars that the search must ignore, because neither contains a ZooKeeper server.
    machine.create_executable("opt/kafka/libs/kafka_2.13-4.3.0.jar");
    machine.create_executable("opt/zookeeper/lib/zookeeper-jute-3.9.3.jar");
    let error = machine.find();
    for part in [
        "ZooKeeper not found in ZOOKEEPER_HOME (not set), PATH (zkServer.sh), /usr/share/java, ",
        "KAFKA_HOME (not set)",
        "/opt/kafka*",
        "or set ZOOKEEPER_HOME",
    ] {
        assert!(error.contains(part), "{error}");
    }
    machine.create_executable("usr/share/java/zookeeper.jar");
    let error = machine.find();
    assert!(
        error.contains("Java not found in JAVA_HOME (not set), PATH, /usr/lib/jvm/*"),
        "{error}"
    );
    assert!(error.contains("or set JAVA_HOME"), "{error}");
}

#[test]
fn a_server_keeps_the_zookeeper_that_it_first_started_with() {
    let machine = FakeMachine::new();
    let jar = machine.create_executable("opt/kafka/libs/zookeeper-3.8.4.jar");
    let record = machine.search.root.join("installation");
    let first = machine.search.recorded_zookeeper(&record).unwrap();
    fs::write(&record, format!("{}\n", first.home().display())).unwrap();

    machine.create_executable("usr/share/java/zookeeper.jar");
    assert_ne!(machine.search.zookeeper().unwrap(), first);
    assert_eq!(machine.search.recorded_zookeeper(&record).unwrap(), first);

    fs::remove_file(jar).unwrap();
    let error = machine.search.recorded_zookeeper(&record).unwrap_err().to_string();
    assert!(error.contains("/opt/kafka;") && error.contains("/installation "), "{error}");
}

#[test]
fn a_mistyped_zookeeper_home_does_not_select_another_installation() {
    let mut machine = FakeMachine::new();
    machine.create_executable("bin/java");
    machine.create_executable("usr/share/java/zookeeper.jar");
    machine.set_variable("ZOOKEEPER_HOME", "mistyped");
    assert!(
        machine.find().starts_with("error: ZooKeeper not found in ZOOKEEPER_HOME (/mistyped);")
    );
}

#[test]
fn the_newest_release_is_chosen() {
    let machine = FakeMachine::new();
    machine.create_executable("bin/java");
    for (home, version) in [
        ("opt/zookeeper", "3.4.14"),
        ("opt/zookeeper", "3.9.3"),
        ("opt/zookeeper", "3.10.0-beta"),
        ("usr/local/apache-zookeeper", "3.10.1"),
    ] {
        machine.create_executable(&format!("{home}-{version}/lib/zookeeper-{version}.jar"));
        assert_eq!(machine.find(), format!("/bin/java\n/{home}-{version}/lib/*\n"));
    }
}

#[test]
fn a_deployment_skips_a_java_that_its_unit_cannot_use() {
    let mut machine = FakeMachine::new();
    machine.create_executable("usr/share/java/zookeeper.jar");
    machine.link("java", &machine.create_executable("home/me/.sdkman/java/bin/java"));
    machine.set_variable("JAVA_HOME", "home/me/.sdkman/java");
    let usable = machine.create_executable("usr/lib/jvm/jre/bin/java");
    assert_eq!(machine.search.java_for_service(|_| {}).unwrap(), usable);
}
