//! The differential test: records seeded requests and Apache Kafka's responses, then replays the
//! requests against Janus and compares. Both need a new cluster whose only broker has id 1.

mod authorization;
mod batch;
mod codec;
mod compare;
mod normalize;
mod replay;
#[allow(dead_code, reason = "shared with the generator of the broker's codec")]
#[path = "../../../../proto/kafka/build/schema.rs"]
mod schema;
mod session;
mod workload;

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use crate::codec::JsonMessageCodec;
use crate::session::{Session, TestCase};

const USAGE: &str = "usage, from the root of the repository:
    differential record|record-acls ADDRESS TRANSCRIPT FIRST_SEED REQUESTS
    differential replay ADDRESS TRANSCRIPT [DIFFERENCES]";
const SCHEMAS: &str = "proto/kafka/schemas";
const DOCUMENTED: &str = "tests/compatibility/differential/differences.txt";

type Generator = fn(&mut Session, u64) -> Result<TestCase>;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    ensure!(Path::new(SCHEMAS).exists(), USAGE);
    let codec = JsonMessageCodec::load(Path::new(SCHEMAS));
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [action @ ("record" | "record-acls"), address, path, seed, requests] => {
            let generate: Generator =
                if action == "record" { workload::record_case } else { authorization::record_case };
            let (seed, requests) = (seed.parse().context(USAGE)?, requests.parse().context(USAGE)?);
            record(Session::open(codec, address)?, generate, path, seed, requests)
        }
        ["replay", address, path] | ["replay", address, path, _] => {
            let differences = arguments.get(3).map_or(DOCUMENTED, String::as_str);
            let documented = std::fs::read_to_string(differences).context(USAGE)?;
            let file = File::open(path).with_context(|| format!("cannot open {path}"))?;
            let mut session = Session::open(codec, address)?;
            let mut report = replay::ComparisonReport::new(&documented);
            for line in BufReader::new(file).lines() {
                report.replay_and_compare(&mut session, &serde_json::from_str(&line?)?)?;
            }
            print!("{report}");
            ensure!(report.passed(), "fix each difference, or give its reason in {differences}");
            Ok(())
        }
        _ => bail!(USAGE),
    }
}

fn record(
    mut session: Session,
    generate: Generator,
    path: &str,
    mut seed: u64,
    requests: usize,
) -> Result<()> {
    let file = File::create(path).with_context(|| format!("cannot create {path}"))?;
    let mut file = BufWriter::new(file);
    let mut recorded = 0;
    while recorded < requests {
        let case = generate(&mut session, seed)?;
        recorded += case.request_count();
        writeln!(file, "{}", serde_json::to_string(&case)?)?;
        seed += 1;
    }
    println!("recorded {recorded} requests");
    Ok(file.flush()?)
}
