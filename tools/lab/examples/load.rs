//! Runs the lab's workload against any Kafka cluster and checks the recorded client operations for
//! anomalies.
//!
//! `cargo run -p lab --example load -- localhost:9092 orders 20` runs 20 seconds of load on the
//! topic `orders`. To mark a fault that you inject by hand, type its name as a line on stdin.

use std::time::Duration;

use anyhow::Context;
use lab::load::{LoadOptions, RunningWorkload};
use tokio::sync::mpsc;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, topic, seconds] = arguments.as_slice() else {
        anyhow::bail!("usage: load HOST:PORT TOPIC SECONDS");
    };
    let seconds = Duration::from_secs(seconds.parse().context("SECONDS must be a number")?);
    let mut options = LoadOptions::new(&admin_client::Bootstrap::plaintext(bootstrap), topic);
    // Additional librdkafka settings: `CLIENT="debug=topic;linger.ms=0"`.
    let more = std::env::var("CLIENT").unwrap_or_default();
    options.client.extend(more.split(';').filter_map(|setting| {
        let (key, value) = setting.split_once('=')?;
        Some((key.to_owned(), value.to_owned()))
    }));
    let load = RunningWorkload::start(options).await?;
    let (typed, mut lines) = mpsc::channel(16);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            if typed.blocking_send(line).is_err() {
                break;
            }
        }
    });
    let end = tokio::time::sleep(seconds);
    tokio::pin!(end);
    loop {
        tokio::select! {
            () = &mut end => break,
            Some(name) = lines.recv() => load.start_phase(&name),
        }
    }
    let report = load.stop_and_check().await?;
    print!("{}", report.verdict);
    println!("{}", serde_json::to_string_pretty(&report)?);
    Ok(())
}
