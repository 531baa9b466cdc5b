//! Feature levels over gRPC: bootstrapping, reports, and commands of a newer release.

use grpc::SubmitRequest;
use metadata::control::UpdateFeatures;
use metadata::features::{FLOOR, LATEST};
use metadata::{Command, CommandResult, ControlError, Uuid, codec};

use crate::support::{CLUSTER, TestBroker, TestCluster};

/// Submits commands as a server of the previous release.
async fn submit_as_previous_release(
    broker: &mut TestBroker,
    commands: Vec<Vec<u8>>,
) -> Vec<CommandResult> {
    let commands = commands.into_iter().map(Into::into).collect();
    let build = Some(grpc::Build { id: String::new(), max_level: FLOOR.into() });
    let request =
        SubmitRequest { cluster_id: CLUSTER.into(), commands, build, ..Default::default() };
    let reply = broker.client.submit(request).await.unwrap().into_inner();
    assert!(
        reply.outcomes.iter().all(|bytes| i16::from(bytes[0]) <= FLOOR),
        "too new for the sender"
    );
    reply.outcomes.iter().map(|bytes| codec::decode_outcome(bytes).unwrap()).collect()
}

async fn register_as_old_release(broker: &mut TestBroker) -> CommandResult {
    broker.incarnation = Uuid::new_v4();
    let command = codec::encode_command(&Command::RegisterBroker(broker.registration()));
    submit_as_previous_release(broker, vec![command]).await.remove(0)
}

fn finalize_latest_command() -> Command {
    Command::UpdateFeatures(UpdateFeatures::upgrade_all_to_highest(LATEST))
}

#[tokio::test]
async fn a_cluster_stays_at_the_level_of_its_oldest_server() {
    let mut ensemble = TestCluster::new();
    let active = ensemble.start_controller(101).await;
    ensemble.max_level = FLOOR;
    let outdated = ensemble.start_controller(102).await;
    ensemble.elect(&active);
    let mut first = active.new_broker(1).await;
    first.register_and_unfence().await;
    assert_eq!(first.image.janus_version(), FLOOR);
    let error = first.submit(finalize_latest_command()).await.unwrap_err().to_string();
    assert!(
        error.contains(&format!("controller 102 only supports levels up to {FLOOR}")),
        "{error}"
    );

    drop(outdated);
    ensemble.max_level = LATEST;
    let upgraded = ensemble.start_controller(102).await;
    first
        .wait_for_image(|it| {
            it.controllers.get(&102).is_some_and(|it| it.endpoint == upgraded.endpoint)
        })
        .await;
    let mut second = active.new_broker(2).await;
    second.try_register().await.unwrap();
    let error = first.submit(finalize_latest_command()).await.unwrap_err().to_string();
    assert!(error.contains("broker 2 is unreachable"), "{error}");

    // Simulate a downgrade of broker 2 to an older release.
    register_as_old_release(&mut second).await.unwrap();
    second.epoch += 1;
    second.open_metadata_stream().await;
    let error = first.submit(finalize_latest_command()).await.unwrap_err().to_string();
    assert!(error.contains(&format!("broker 2 only supports levels up to {FLOOR}")), "{error}");

    second.incarnation = Uuid::new_v4();
    second.try_register().await.unwrap();
    second.open_metadata_stream().await;
    first.submit(finalize_latest_command()).await.unwrap();
    first.wait_for_image(|image| image.janus_version() == LATEST).await;
    let rejected = register_as_old_release(&mut second).await;
    assert!(matches!(rejected, Err(ControlError::UnsupportedVersion(_))), "{rejected:?}");
}

#[tokio::test]
async fn a_command_of_a_newer_release_fails_alone() {
    let ensemble = TestCluster::new();
    let active = ensemble.start_controller(101).await;
    ensemble.elect(&active);
    let mut broker = active.new_broker(1).await;
    broker.register_and_unfence().await;
    assert_eq!(broker.image.janus_version(), LATEST);
    let (known, newer) =
        (codec::encode_command(&Command::Reconcile), vec![codec::FORMAT_VERSION + 1, 99]);
    let outcomes = submit_as_previous_release(&mut broker, vec![newer.clone(), known, newer]).await;
    let unsupported = |it: &CommandResult| matches!(it, Err(ControlError::UnsupportedVersion(_)));
    assert!(
        unsupported(&outcomes[0]) && outcomes[1].is_ok() && unsupported(&outcomes[2]),
        "{outcomes:?}"
    );
}

#[tokio::test]
async fn a_running_voter_whose_registration_was_removed_registers_again() {
    let ensemble = TestCluster::new();
    let active = ensemble.start_controller(101).await;
    let _standby = ensemble.start_controller(102).await;
    ensemble.elect(&active);
    let mut broker = active.new_broker(1).await;
    broker.register_and_unfence().await;
    broker.wait_for_image(|it| it.controllers.contains_key(&102)).await;
    broker.submit(Command::RemoveController { id: 102 }).await.unwrap();
    broker.wait_for_image(|it| !it.controllers.contains_key(&102)).await;
    broker.wait_for_image(|it| it.controllers.contains_key(&102)).await;
}
