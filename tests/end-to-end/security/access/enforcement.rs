//! Revocation, forged identities and the audit log.

use std::io::Write;
use std::time::Duration;

use grpc::auth::{Credentials, Role, Secret};
use grpc::{ForwardedClient, SubmitRequest};
use kafka::ErrorCode;
use kafka::messages::{FetchRequest, FetchResponse};
use metadata::control::TopicSelector;
use metadata::{Command, ControlError, codec};
use tests::{Cluster, with_cluster};
use tonic::Code;

use super::{
    AUTHORIZER, FETCH_VERSION, OPEN_BY_DEFAULT, SMALL, connect, fetch_request, logs, wait_for_log,
};
use crate::failover::zombies::{read_produce_error, single_record_request};
use crate::support::wire::{self, call};

fn partition_error(response: FetchResponse) -> ErrorCode {
    response.responses[0].partitions[0].error_code.into()
}

#[test]
fn a_fetch_session_and_a_replica_id_cannot_be_used_by_another_client() {
    with_cluster(&[SMALL], |cluster| {
        cluster.janus_json("topics create orders");
        let (owner, other) = (&mut connect(cluster), &mut connect(cluster));
        let session_id = call(
            owner,
            &FetchRequest { session_epoch: 0, ..fetch_request("orders") },
            FETCH_VERSION,
        )
        .session_id;
        let next = |session_epoch| FetchRequest { session_id, session_epoch, ..Default::default() };
        let mut as_other = |request: FetchRequest| {
            other
                .write_all(
                    &kafka::encode_request(7, Some("other".into()), &request, FETCH_VERSION)
                        .unwrap()
                        .to_bytes(),
                )
                .unwrap();
            ErrorCode::from(wire::read_response::<FetchRequest>(other, FETCH_VERSION).error_code)
        };
        assert_eq!(as_other(next(1)), ErrorCode::FetchSessionIdNotFound);
        assert_eq!(as_other(next(-1)), ErrorCode::None);
        assert_eq!(
            as_other(FetchRequest { replica_id: 1, ..fetch_request("orders") }),
            ErrorCode::ClusterAuthorizationFailed
        );
        assert_eq!(call(owner, &next(1), FETCH_VERSION).error_code, 0, "the session is still open");
    });
}

#[test]
fn acls_apply_to_open_sessions_and_at_the_controller() {
    with_cluster(&[SMALL, AUTHORIZER, OPEN_BY_DEFAULT], |cluster| {
        cluster.janus_json("topics create orders");
        revocation_reaches_a_session_and_a_long_poll(cluster);
        the_controller_checks_roles_and_principals(cluster);
        denials_are_escaped_and_rate_limited(cluster);
        cluster.janus_json("acls add --user admin --cluster --operation all");
        for command in ["strays delete --all --yes", "users list", "acls remove --cluster --yes"] {
            let run = cluster.janus(command).run();
            assert!(
                run.stderr.contains("CLUSTER_AUTHORIZATION_FAILED"),
                "{command}: {}",
                run.stderr
            );
        }
    });
}

fn revocation_reaches_a_session_and_a_long_poll(cluster: &Cluster) {
    let (session, poll) = (&mut connect(cluster), &mut connect(cluster));
    let waiting = FetchRequest { max_wait_ms: 50_000, min_bytes: 1, ..fetch_request("orders") };
    poll.write_all(&wire::frame(&waiting, FETCH_VERSION)).unwrap();
    let session_id =
        call(session, &FetchRequest { session_epoch: 0, ..fetch_request("orders") }, FETCH_VERSION)
            .session_id;
    let mut next = |session_epoch| {
        call(
            session,
            &FetchRequest { session_id, session_epoch, ..Default::default() },
            FETCH_VERSION,
        )
    };
    assert_eq!(next(1).responses, []);

    cluster.janus_json("acls add --user ANONYMOUS --producer --topic orders");
    assert_eq!(partition_error(next(2)), ErrorCode::TopicAuthorizationFailed);
    let producer = &mut connect(cluster);
    producer.write_all(&single_record_request("orders", b"secret")).unwrap();
    assert_eq!(read_produce_error(producer), ErrorCode::None);
    assert_eq!(
        partition_error(wire::read_response::<FetchRequest>(poll, FETCH_VERSION)),
        ErrorCode::TopicAuthorizationFailed
    );

    cluster.janus_json("acls add --user ANONYMOUS --operation read --topic orders");
    assert!(!next(3).responses[0].partitions[0].records.as_ref().unwrap().is_empty());
    cluster.janus_json("acls remove --user ANONYMOUS --producer --topic orders --yes");
    producer.write_all(&single_record_request("orders", b"denied")).unwrap();
    assert_eq!(read_produce_error(producer), ErrorCode::TopicAuthorizationFailed);
    wait_for_log(
        cluster,
        "deleted ACL Allow Write on Topic:Literal:orders for User:ANONYMOUS from *",
    );
}

fn the_controller_checks_roles_and_principals(cluster: &Cluster) {
    cluster.janus_json("acls add --user admin --operation delete --topic orders");
    cluster.janus_json("acls add --user ANONYMOUS --cluster --operation all");
    let (status, runtime) = (cluster.status(), tokio::runtime::Runtime::new().unwrap());
    let secret = Secret::read(&cluster.data_dir().join("secret")).unwrap();
    let [cluster_id, endpoint] = [&status["cluster_id"], &status["controllers"][0]["endpoint"]]
        .map(|it| it.as_str().unwrap());
    let submit = |secret, role, principal: Option<&str>, command: &Command| {
        let request = SubmitRequest {
            cluster_id: cluster_id.into(),
            commands: vec![codec::encode_command(command).into()],
            forwarded: principal.map(|it| ForwardedClient {
                principal: it.into(),
                address: "127.0.0.1".into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let credentials = Credentials::new(secret, cluster_id, role, 1);
        let mut client = runtime
            .block_on(grpc::client::connect(endpoint, Duration::from_secs(60), credentials))
            .unwrap();
        let reply = runtime.block_on(client.submit(request)).map_err(|status| status.code());
        reply.map(|it| codec::decode_outcome(&it.get_ref().outcomes[0]).unwrap().map(drop))
    };
    let delete = &Command::DeleteTopic { topic: TopicSelector::Name("orders".into()) };
    let (secret, admin) = (Some(&secret), Some("User:admin"));
    assert_eq!(submit(None, Role::Broker, admin, delete), Err(Code::Unauthenticated));
    for role in [Role::Tool, Role::Controller] {
        assert_eq!(submit(secret, role, admin, delete), Err(Code::PermissionDenied));
    }
    let of_another_broker = &Command::AllocateProducerIds { broker: 2, broker_epoch: 1 };
    assert_eq!(submit(secret, Role::Broker, None, of_another_broker), Err(Code::PermissionDenied));
    let outcome = submit(secret, Role::Broker, Some("User:alice"), delete);
    assert!(matches!(outcome, Ok(Err(ControlError::AuthorizationFailed(_)))), "{outcome:?}");
    assert_eq!(submit(secret, Role::Broker, admin, delete), Ok(Ok(())));
    cluster.janus_json("acls remove --cluster --yes");
}

fn denials_are_escaped_and_rate_limited(cluster: &Cluster) {
    cluster.janus_json("acls add --user * --deny --operation read --topic private --prefixed");
    let mut request = fetch_request("private\nforged");
    request.topics[0].partitions = (0..5000)
        .map(|partition| kafka::messages::fetch::FetchPartition { partition, ..Default::default() })
        .collect();
    let stream = &mut connect(cluster);
    call(stream, &request, FETCH_VERSION);
    tests::eventually("the suppressed denials are counted", || {
        call(stream, &fetch_request("private"), FETCH_VERSION);
        logs(cluster).contains(" suppressed=").then_some(())
    });
    let lines = logs(cluster).matches(r#"Denied Read on Topic "private\nforged""#).count();
    assert!((1..1000).contains(&lines), "{lines}");
}

#[test]
fn audit_only_mode_logs_and_allows() {
    with_cluster(&[SMALL, AUTHORIZER, "janus.authorizer.audit.only=true"], |cluster| {
        cluster.janus_json("topics create orders");
        assert_eq!(cluster.janus_json("topics list")[0]["name"], "orders");
        assert_eq!(
            partition_error(call(&mut connect(cluster), &fetch_request("orders"), FETCH_VERSION)),
            ErrorCode::None
        );
        wait_for_log(cluster, r#"Would deny Create on Topic "orders""#);
        wait_for_log(
            cluster,
            r#"Would deny Read on Topic "orders": principal="User:ANONYMOUS" host=127.0.0.1"#,
        );
        let metrics = cluster.status()["brokers"][0]["metrics"].as_str().unwrap().to_owned();
        let shows = |value: u8| {
            let page = cluster.scrape(&metrics);
            page.contains(&format!("\njanus_acls_not_enforced {value}\n"))
        };
        assert!(shows(0));
        cluster.janus_json("acls add --user alice --producer --topic orders");
        cluster.wait_for_metadata();
        assert!(shows(1));
    });
}
