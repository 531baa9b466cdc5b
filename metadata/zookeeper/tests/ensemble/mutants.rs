//! Checks that each mutant fails a test.

use std::process::Command;

use mutants::{ALL, FOUND_WITH_ZOOKEEPER, Mutant};

/// Returns the name of the test that must fail when this mutant is enabled.
fn detecting_test(mutant: Mutant) -> &'static str {
    match mutant {
        Mutant::IgnoreOwnEpoch => {
            "election::a_deposed_leader_cannot_commit_even_before_it_is_notified"
        }
        Mutant::WriteToLeftStore => "contract::an_ensemble_satisfies_the_store_contract",
        Mutant::WatchAfterReading => {
            "election::a_change_during_a_read_of_the_election_znodes_is_not_missed"
        }
        Mutant::TrustLastSession => {
            "election::a_restarted_leader_does_not_wait_for_its_own_session"
        }
        other => panic!("{other:?} is found elsewhere"),
    }
}

#[test]
#[ignore = "slow"]
fn soak_each_mutant_fails_a_test() {
    for (mutant, name, _) in ALL.iter().filter(|it| FOUND_WITH_ZOOKEEPER.contains(&it.0)) {
        let test = detecting_test(*mutant);
        let run = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", test])
            .env("JANUS_MISTAKE", name)
            .output()
            .unwrap();
        let stdout = String::from_utf8_lossy(&run.stdout);
        assert!(stdout.contains("1 failed"), "{test} does not notice {name}: {stdout}");
    }
}
