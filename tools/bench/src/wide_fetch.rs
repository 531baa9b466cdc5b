//! Measures what idle partitions cost a consumer that has no fetch session, and so names them all in
//! every request.

use anyhow::Result;

use crate::cluster::Cluster;
use crate::load::LoadSpec;
use crate::scenario::{Metric, Scenario};
use crate::workload::{Measurement, WorkloadSizes, load_of};

/// Low enough that each record gets a response of its own.
const RECORDS_PER_S: u32 = 200;
const BROKERS: i32 = 3;

pub(crate) async fn measure(
    cluster: &mut dyn Cluster,
    sizes: WorkloadSizes,
) -> Result<Measurement> {
    let load = load_of(Scenario::Latency(RECORDS_PER_S), sizes).expect("this scenario is a load");
    let (bootstrap, servers) = (cluster.bootstrap()?, cluster.servers()?);
    let narrow = LoadSpec { partitions: 1, ..load };
    let wide = LoadSpec { idle_partitions: BROKERS * sizes.partitions, ..narrow };
    let narrow = narrow.run_on_new_topic(&bootstrap, servers.clone()).await?;
    let wide = wide.run_on_new_topic(&bootstrap, servers).await?;
    let [narrow_us, wide_us] =
        [&narrow, &wide].map(|it| it.usage.servers_s * 1e6 / it.records as f64);
    let values = vec![
        (Metric::lower_is_better("server CPU each", "us"), wide_us),
        (Metric::lower_is_better("without idle partitions", "us"), narrow_us),
        (
            Metric::lower_is_better("multiple of that", "times").with_absolute_limit(2.5),
            wide_us / narrow_us,
        ),
    ];
    Ok(Measurement::new(&wide.usage, values))
}
