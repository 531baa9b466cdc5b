//! Runs test cases that inject no faults one after another on a shared cluster, whose topics and
//! groups are deleted after each case.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use serde_json::json;

use crate::{Cluster, eventually, logs, print_uncaptured};

/// The name and the body of a test that shares a cluster.
///
/// It starts without topics and groups. It must not stop or pause a server, and must not leave a
/// setting behind that affects another case.
pub type SharedClusterCase = (&'static str, fn(&Cluster));

/// A list of [`SharedClusterCase`]s that are named after their functions.
#[macro_export]
macro_rules! cases {
    ($($function:path),+ $(,)?) => {
        &[$((stringify!($function), $function as fn(&$crate::Cluster))),+]
    };
}

impl Cluster {
    /// Runs every case, even after one has failed, and then panics with the names of the failed
    /// ones. `JANUS_TEST_CASE` selects those whose names contain it.
    pub fn run_cases(&self, cases: &[SharedClusterCase]) {
        let wanted = std::env::var("JANUS_TEST_CASE").unwrap_or_default();
        let mut failed = Vec::new();
        for (name, case) in cases.iter().filter(|(name, _)| name.contains(&wanted)) {
            let begin = Instant::now();
            let passed = catch_unwind(AssertUnwindSafe(|| case(self))).is_ok();
            let (outcome, seconds) =
                (if passed { "ok" } else { "FAILED" }, begin.elapsed().as_secs_f64());
            print_uncaptured(format!("  {name} in {} mode: {outcome}, {seconds:.1} s", self.mode));
            if !passed {
                logs::show_tails(&self.logs());
                failed.push(*name);
            }
            self.delete_topics_and_groups();
        }
        assert!(failed.is_empty(), "failed in {} mode: {}", self.mode, failed.join(", "));
    }

    /// Deletes all topics, including `__consumer_offsets`, which deletes the groups too.
    fn delete_topics_and_groups(&self) {
        let topics = self.janus_json("topics list --internal");
        let names = topics.as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap());
        let names = Vec::from_iter(names).join(" ");
        if !names.is_empty() {
            self.janus_json(&format!("topics delete --yes {names}"));
        }
        self.wait_for_metadata();
        eventually("no group is left", || {
            (self.janus_json("groups list") == json!([])).then_some(())
        });
    }
}
