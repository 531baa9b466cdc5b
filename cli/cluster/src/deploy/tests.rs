//! Tests of the generated deployment.

use config::{Role, Server};

use super::*;

fn wanted(hosts: &str, mode: Option<Mode>, secure: bool) -> Wanted {
    Wanted { hosts: hosts.split(',').map(Into::into).collect(), racks: Vec::new(), mode, secure }
}

#[test]
fn every_server_accepts_its_file_without_a_warning() {
    for (mode, secure) in
        [Mode::Raft, Mode::ZooKeeper].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let directory = tempfile::tempdir().unwrap();
        Deployment::write(directory.path(), wanted("a,2001:db8::2,192.0.2.3", Some(mode), secure))
            .unwrap();
        let own = directory.path().join("hosts/2001:db8::2");
        let secret = [format!("janus.cluster.secret.file={}", own.join("secret").display())];
        for (role, name, id) in [(Role::Broker, "broker", 2), (Role::Controller, "controller", 102)]
        {
            let path = own.join(format!("{name}.properties"));
            let server = Server::load(role, &path, &secret, std::iter::empty()).unwrap();
            assert_eq!(server.settings.warnings(), [""; 0]);
            assert_eq!(server.settings.node_id(), id);
            assert_eq!(server.listeners.listeners[0].advertised_host, "2001:db8::2");
        }
    }
}

#[test]
fn a_second_run_only_adds_hosts_and_another_directory_is_another_cluster() {
    let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let read = |name: &str| fs::read_to_string(one.path().join(name)).unwrap();
    let first = Deployment::write(one.path(), wanted("a,b,c", None, true)).unwrap();
    fs::write(one.path().join("hosts/a/broker.properties"), "edited").unwrap();
    Deployment::write(one.path(), wanted("a,b,c,d", None, false)).unwrap();
    assert_eq!(read("hosts/a/broker.properties"), "edited");
    assert_eq!(read("hosts/d/cluster-id").trim(), first.cluster_id);
    assert_eq!(read("hosts/d/secret"), read("hosts/a/secret"));
    assert!(read("hosts/d/broker.properties").contains("CLIENT://d:9092"));
    assert!(!one.path().join("hosts/d/controller.properties").exists());
    for wrong in [
        wanted("d", None, false),
        wanted("b,a,c,d", None, false),
        wanted("a,b,c,d", Some(Mode::ZooKeeper), false),
    ] {
        assert!(Deployment::write(one.path(), wrong).unwrap_err().is::<Usage>());
    }
    let second = Deployment::write(other.path(), wanted("a,b,c", None, false)).unwrap();
    assert_ne!(second.cluster_id, first.cluster_id);
}

#[test]
fn invalid_hosts_write_nothing() {
    let directory = tempfile::tempdir().unwrap();
    for hosts in ["a,A,b", "a:9092", "a,,b", "../a", "localhost,b,c", "0.0.0.0"] {
        let error = Deployment::write(directory.path(), wanted(hosts, None, false)).unwrap_err();
        assert!(error.is::<Usage>(), "{hosts}");
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}
