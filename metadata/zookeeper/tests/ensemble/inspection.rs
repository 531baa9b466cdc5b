//! An ensemble that Janus cannot use, or that is another cluster's, is rejected before any write.

use std::collections::BTreeMap;

use metadata::features::LATEST;
use metadata::{
    CommitError, ControllerEpoch, FeatureLevels, MetadataStore, Record, UserCredential, Uuid,
};
use metadata_zookeeper::{OpenError, ZooKeeperConfig, check_ensemble_requirements, contents};
use security::{ScramCredential, ScramMechanism};
use zookeeper_client::{Acls, Client, CreateMode, CreateOptions};

use crate::controllers::{
    CLUSTER_ID, Controller, config, eventually, group_config_record, unique_connect_string,
};
use crate::server::{Proxy, Server};

const ANY: ControllerEpoch = ControllerEpoch { generation: 0, term: 0 };
const PERSISTENT: CreateOptions<'static> = CreateMode::Persistent.with_acls(Acls::anyone_all());
const EPHEMERAL: CreateOptions<'static> = CreateMode::Ephemeral.with_acls(Acls::anyone_all());

/// Creates a new chroot that contains one znode at `path`.
async fn chroot_with_znode(
    path: &str,
    data: &str,
    options: &CreateOptions<'_>,
) -> (ZooKeeperConfig, Client) {
    let config = config(&unique_connect_string(Server::shared()), 1);
    let (address, chroot) = config.connect.split_once('/').unwrap();
    let root = Client::connect(address).await.unwrap();
    let path = format!("/{chroot}{path}");
    root.mkdir(path.rsplit_once('/').unwrap().0, &PERSISTENT).await.unwrap();
    root.create(&path, data.as_bytes(), options).await.unwrap();
    let client = root.chroot(format!("/{chroot}")).unwrap();
    (config, client)
}

/// Returns the error for an unusable ensemble, and asserts that controller startup and the check
/// before a mode switch both report that error.
async fn expect_rejection(config: &ZooKeeperConfig, client: &Client) -> OpenError {
    let error = check_ensemble_requirements(config).await.unwrap_err();
    assert_eq!(Controller::try_start(config.clone()).await.err().as_ref(), Some(&error));
    assert_eq!(client.check_stat("/janus").await.unwrap(), None);
    error
}

fn kafka_fixture_znode_data(path: &str) -> String {
    let fixture = include_str!("../fixtures/kafka-3.9.1.json");
    let znodes: BTreeMap<String, Option<String>> = serde_json::from_str(fixture).unwrap();
    znodes[path].clone().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_metadata_is_rejected_by_name_unless_it_is_ignored() {
    let quota = &*kafka_fixture_znode_data("/config/users/alice");
    for (kind, path, data) in [
        ("acls", "/kafka-acl/Topic/orders", "{}"),
        ("acls", "/kafka-acl-extended/prefixed/Group/shop", "{}"),
        ("quotas", "/config/users/alice/clients/shop", quota),
        ("quotas", "/config/clients/<default>", quota),
        ("quotas", "/config/ips/<default>", quota),
        (
            "scram-credentials",
            "/config/users/bob",
            r#"{"version":1,"config":{"SCRAM-SHA-256":"x"}}"#,
        ),
        (
            "tiered-storage",
            "/config/topics/a",
            r#"{"version":1,"config":{"remote.storage.enable":"true"}}"#,
        ),
        ("delegation-tokens", "/delegation_token/tokens/a", "{}"),
        ("topic-deletions", "/admin/delete_topics/orders", ""),
        ("reassignments", "/admin/reassign_partitions", "{}"),
        ("kraft-migration", "/migration", "{}"),
    ] {
        let (mut config, client) = chroot_with_znode(path, data, &PERSISTENT).await;
        let error = expect_rejection(&config, &client).await.to_string();
        assert!(error.contains(path) && error.contains(&format!("metadata={kind} ")), "{error}");
        config.ignored_metadata = vec![kind.into()];
        Controller::start(config).await.wait_until_leader(ANY).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_migration_or_reassignment_znode_is_accepted() {
    for (path, data) in [
        ("/migration", ""),
        ("/admin/reassign_partitions", ""),
        ("/admin/reassign_partitions", r#"{"version":1,"partitions":[]}"#),
    ] {
        let (config, _) = chroot_with_znode(path, data, &PERSISTENT).await;
        Controller::start(config).await.wait_until_leader(ANY).await;
    }
}

const DENIAL: &str = r#"{"version":1,"acls":[{"principal":"User:a","permissionType":"Deny","operation":"Read","host":"*"}]}"#;

#[tokio::test(flavor = "multi_thread")]
async fn inherited_acls_are_in_the_first_image_and_an_unreadable_one_stops_the_load() {
    for (data, expected) in [(DENIAL, Some((LATEST, 1))), (&DENIAL.replace("Read", "Peek"), None)] {
        let (config, _) = chroot_with_znode("/kafka-acl/Topic/orders", data, &PERSISTENT).await;
        let controller =
            Controller::start(ZooKeeperConfig { adopted_metadata: vec!["acls"], ..config }).await;
        controller.wait_until_leader(ANY).await;
        for _ in 0..2 {
            let loaded = controller.store.load().await.ok();
            assert_eq!(
                loaded.map(|(_, it)| (it.janus_version(), it.acls.iter().count())),
                expected
            );
            assert_eq!(controller.store.conflict().is_none(), expected.is_some());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_adoption_starts_at_the_latest_level_and_enables_no_feature_of_kafka() {
    let cluster_id = format!(r#"{{"version":"1","id":"{CLUSTER_ID}"}}"#);
    for (path, data) in [("/cluster/id", &*cluster_id), ("/kafka-acl/Topic/orders", DENIAL)] {
        let (config, _) = chroot_with_znode(path, data, &PERSISTENT).await;
        let (adopted_metadata, ignored_metadata) = (vec!["quotas"], vec!["acls".into()]);
        let controller =
            Controller::start(ZooKeeperConfig { adopted_metadata, ignored_metadata, ..config })
                .await;
        controller.wait_until_leader(ANY).await;
        let levels = controller.load_with_retries().await.feature_levels.unwrap().levels.clone();
        assert_eq!(levels, [("janus.version".to_owned(), LATEST)].into());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_adoption_stops_at_ignored_metadata_that_would_take_effect() {
    let (config, client) = chroot_with_znode("/kafka-acl/Topic/orders", DENIAL, &PERSISTENT).await;
    let (adopted_metadata, ignored_metadata) = (vec!["acls"], vec!["acls".into()]);
    let config = ZooKeeperConfig { adopted_metadata, ignored_metadata, ..config };
    let error = expect_rejection(&config, &client).await.to_string();
    assert!(error.contains("would take effect") && error.contains("remove acls from"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ignored_acls_take_effect_with_the_migration() {
    let path = "/kafka-acl/Topic/orders";
    let (config, client) = chroot_with_znode(path, "corrupt", &PERSISTENT).await;
    let controller =
        Controller::start(ZooKeeperConfig { ignored_metadata: vec!["acls".into()], ..config })
            .await;
    let epoch = controller.wait_until_leader(ANY).await;
    let finalize = [Record::FeatureLevels(FeatureLevels::at(LATEST))];
    assert!(
        matches!(controller.store.commit(epoch, &finalize).await, Err(CommitError::Refused(it)) if it.contains(path))
    );
    client.set_data(path, DENIAL.as_bytes(), None).await.unwrap();
    assert!(controller.load_with_retries().await.acls.is_empty());
    assert!(matches!(
        controller.store.commit(epoch, &finalize).await,
        Err(CommitError::Unavailable(_))
    ));
    assert!(!controller.load_with_retries().await.acls.is_empty());
    assert_eq!(controller.store.conflict(), None);
}

/// During a switch to ZooKeeper, the leader may write SCRAM credentials while a standby is still
/// connecting. The standby must not reject them as unsupported Kafka metadata.
#[tokio::test(flavor = "multi_thread")]
async fn security_metadata_written_while_a_controller_connects_is_accepted() {
    let server = Server::shared();
    let leader = Controller::start(config(&unique_connect_string(server), 1)).await;
    let epoch = leader.wait_until_leader(ANY).await;
    let proxy = Proxy::to(server.port).await;
    let proxied = leader.config.connect.replace(&server.port.to_string(), &proxy.port.to_string());
    let scan_started = proxy.pause_before_request("/kafka-acl");
    let standby = tokio::spawn(Controller::try_start(config(&proxied, 2)));
    eventually(scan_started).await;

    let mechanism = ScramMechanism::Sha256;
    let credential = ScramCredential::from_salted_password(mechanism, &[1; 32], vec![2; 16], 4096);
    let admin =
        UserCredential { user: "admin".into(), mechanism, credential: Some(credential.into()) };
    let records = [Record::FeatureLevels(FeatureLevels::at(LATEST)), Record::UserCredential(admin)];
    leader.store.commit(epoch, &records).await.unwrap();
    let client = leader.external_client().await;
    client.mkdir("/kafka-acl/Topic", &PERSISTENT).await.unwrap();
    client.create("/kafka-acl/Topic/orders", DENIAL.as_bytes(), &PERSISTENT).await.unwrap();
    let quota = kafka_fixture_znode_data("/config/users/alice");
    client.create("/config/users/alice", quota.as_bytes(), &PERSISTENT).await.unwrap();
    proxy.resume();

    let standby = standby.await.unwrap().unwrap();
    assert_eq!(standby.wait_for_leadership(|now| now.leader.is_some()).await.leader, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_parent_znodes_are_accepted_and_the_check_changes_nothing() {
    for (path, data) in [
        ("/kafka-acl/Topic", ""),
        ("/kafka-acl-extended/prefixed/Topic", ""),
        ("/config/users/alice", r#"{"version":1,"config":{}}"#),
    ] {
        let (mut config, client) = chroot_with_znode(path, data, &PERSISTENT).await;
        let before = client.get_children("/").await.unwrap();
        check_ensemble_requirements(&config).await.unwrap();
        config.connect += "/missing/chroot";
        check_ensemble_requirements(&config).await.unwrap();
        assert!(metadata::target::is_empty(&contents(&config).await.unwrap().image));
        assert_eq!(client.get_children("/").await.unwrap(), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_kafka_is_rejected_even_between_two_of_its_controllers() {
    for path in ["/controller", "/brokers/ids/1"] {
        let (config, kafka) =
            chroot_with_znode(path, &kafka_fixture_znode_data(path), &EPHEMERAL).await;
        assert!(matches!(expect_rejection(&config, &kafka).await, OpenError::KafkaRunning { .. }));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_withdraws_when_kafka_takes_over() {
    let controller = Controller::start(config(&unique_connect_string(Server::shared()), 101)).await;
    controller.wait_until_leader(ANY).await;
    let kafka = controller.external_client().await;
    let mut writer = kafka.new_multi_writer();
    writer.add_delete("/controller", None).unwrap();
    writer
        .add_create("/controller", kafka_fixture_znode_data("/controller").as_bytes(), &EPHEMERAL)
        .unwrap();
    writer.commit().await.unwrap();
    assert_eq!(controller.wait_for_leadership(|now| now.leader != Some(101)).await.leader, None);
    assert_eq!(controller.store.describe().session_timeout, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_znodes_are_rejected() {
    let read_only = CreateMode::Persistent.with_acls(Acls::anyone_read());
    for path in ["", "/brokers/topics"] {
        let (config, client) = chroot_with_znode(path, "", &read_only).await;
        let error = expect_rejection(&config, &client).await.to_string();
        assert!(error.contains("deny writes") && error.contains(path), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_request_limit_blocks_a_switch_and_splits_the_commits_of_a_running_cluster() {
    let server = Server::start_with("-Djute.maxbuffer=65536");
    let controller = Controller::start(config(&unique_connect_string(&server), 1)).await;
    let epoch = controller.wait_until_leader(ANY).await;
    let error = check_ensemble_requirements(&controller.config).await.unwrap_err().to_string();
    assert!(error.contains("jute.maxbuffer"), "{error}");
    let records: Vec<_> =
        (0..100).map(|it| group_config_record(&it.to_string(), "x".repeat(1000))).collect();
    eventually(async { while controller.store.commit(epoch, &records).await.is_err() {} }).await;
    assert_eq!(controller.load_with_retries().await.configs.len(), 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_ensemble_is_not_reported_as_a_request_limit() {
    let proxy = Proxy::to(Server::shared().port).await;
    let connect = format!("127.0.0.1:{}/{}", proxy.port, Uuid::new_v4());
    let config = ZooKeeperConfig { session_timeout_ms: 1000, ..config(&connect, 1) };
    // The largest transaction now takes longer than the controller's session timeout.
    proxy.throttle_requests(1000);
    check_ensemble_requirements(&config).await.unwrap();

    // And now longer than the longest session timeout that the server grants.
    proxy.throttle_requests(100);
    let error = check_ensemble_requirements(&config).await.unwrap_err();
    assert!(matches!(error, OpenError::Unreachable { .. }), "{error}");
    assert!(error.to_string().contains("did not respond"), "{error}");
}

/// Starts and registers the only controller of a new cluster.
async fn start_cluster(connect: &str, id: i32) -> Controller {
    let directory_id = Uuid::new_v4();
    let controller =
        Controller::start(ZooKeeperConfig { directory_id, ..config(connect, id) }).await;
    let (endpoint, incarnation) = (controller.config.endpoint.clone(), Uuid::new_v4());
    let registration = metadata::Controller { id, incarnation, endpoint, directory_id };
    let epoch = controller.wait_until_leader(ANY).await;
    controller.store.commit(epoch, &[Record::Controller(registration)]).await.unwrap();
    controller
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_does_not_depose_one_with_the_same_id_in_another_cluster() {
    let theirs = start_cluster(&unique_connect_string(Server::shared()), 1).await;
    let client = theirs.external_client().await;
    let before = client.get_data("/janus/candidates/1").await.unwrap();
    let _ours = Controller::start(config(&theirs.config.connect, 1)).await;
    assert_eq!(client.get_data("/janus/candidates/1").await.unwrap(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_that_briefly_leads_to_another_ensemble_is_resolved_again() {
    let (right, wrong) = (Server::start(), Server::shared());
    let theirs = start_cluster(&unique_connect_string(wrong), 2).await;
    let client = theirs.external_client().await;
    // Advance the wrong ensemble's zxid. Otherwise it would refuse our client for having seen a
    // newer zxid, which would only delay this test.
    for _ in 0..100 {
        client.set_data("/consumers", b"", None).await.unwrap();
    }
    let proxy = Proxy::to(right.port).await;
    let ours = start_cluster(
        &theirs.config.connect.replace(&wrong.port.to_string(), &proxy.port.to_string()),
        1,
    )
    .await;
    let epoch = ours.wait_until_leader(ANY).await;
    let (_, _, joined) = client.get_and_watch_children("/janus/candidates").await.unwrap();
    proxy.redirect_and_drop_connections(wrong.port);
    // Wait for four connections to the wrong ensemble. The controller has two sessions, and first
    // tries to resume each one, then to replace each one.
    let attempts = async {
        for _ in 0..4 {
            proxy.wait_for_reconnect().await;
        }
    };
    tokio::select! {
        () = eventually(attempts) => {}
        _ = joined.changed() => panic!("the controller joined the other cluster"),
    }
    proxy.redirect_and_drop_connections(right.port);
    ours.wait_until_leader(epoch).await;
    assert!(ours.load_with_retries().await.controllers.contains_key(&1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_that_starts_in_the_wrong_ensemble_leaves_it() {
    let (right, wrong) = (Server::start(), Server::shared());
    let proxy = Proxy::to(right.port).await;
    let first = start_cluster(&format!("127.0.0.1:{}/misdirected", proxy.port), 1).await;
    first.store.close().await;
    proxy.redirect_and_drop_connections(wrong.port);
    let restarted = Controller::start(first.kill()).await;
    let epoch = restarted.wait_until_leader(ANY).await;
    assert!(restarted.load_with_retries().await.controllers.is_empty());
    proxy.redirect_new_connections(right.port);
    restarted.wait_until_leader(epoch).await;
    assert!(restarted.load_with_retries().await.controllers.contains_key(&1));
}
