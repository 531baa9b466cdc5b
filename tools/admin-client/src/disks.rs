//! Replica sizes and free space of brokers, from DescribeLogDirs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use kafka::Request;
use kafka::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};

use crate::placement::{Disk, free_space_margin};
use crate::{Client, Connection, PartitionName, check_error_code};

const EVERYTHING: DescribeLogDirsRequest = DescribeLogDirsRequest { topics: None };
/// The timeout for probing a broker. It is short, because callers can do without the response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A broker's disk usage, over all its log directories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// The size of each replica, in bytes.
    pub replicas: BTreeMap<PartitionName, u64>,
    /// Free and total bytes of the directory with the least free space. `None` if not reported.
    pub space: Option<(u64, u64)>,
    /// The space of all directories together. `None` if not reported.
    pub capacity: Option<Disk>,
    /// Directories that cannot be used.
    pub failed: Vec<PathBuf>,
}

impl DiskUsage {
    /// The total size of the broker's replicas, in bytes.
    pub fn size(&self) -> u64 {
        self.replicas.values().sum()
    }

    /// Sends DescribeLogDirs on this connection.
    pub async fn fetch(connection: &mut Connection) -> Result<Self> {
        Self::of(connection.call(&EVERYTHING).await?)
    }

    fn of(response: DescribeLogDirsResponse) -> Result<Self> {
        check_error_code("cannot describe log directories", response.error_code, None)?;
        let mut disks = Self::default();
        for directory in response.results {
            if directory.error_code != 0 {
                disks.failed.push(directory.log_dir.to_string().into());
                continue;
            }
            let bytes = |it: i64| u64::try_from(it).ok();
            let space = bytes(directory.usable_bytes).zip(bytes(directory.total_bytes));
            disks.space = [disks.space, space].into_iter().flatten().min();
            if let Some((free, total)) = space {
                let sum = disks.capacity.get_or_insert_default();
                let spare = [sum.spare_bytes, free.checked_sub(free_space_margin(total))];
                *sum = Disk {
                    total_bytes: sum.total_bytes.saturating_add(total),
                    free_bytes: sum.free_bytes.saturating_add(free),
                    spare_bytes: spare.into_iter().flatten().reduce(u64::saturating_add),
                    replica_bytes_max: sum.replica_bytes_max.max(spare[1]),
                };
            }
            for topic in directory.topics {
                for it in topic.partitions.iter().filter(|it| !it.is_future_key) {
                    let name = (topic.name.to_string(), it.partition_index);
                    disks.replicas.insert(name, bytes(it.partition_size).unwrap_or(0));
                }
            }
        }
        Ok(disks)
    }
}

impl Client {
    /// Fetches every broker's disk usage concurrently. Omits brokers that do not respond.
    pub async fn disks_by_broker(&self) -> BTreeMap<i32, DiskUsage> {
        let all: Vec<i32> = self.broker_ids().collect();
        self.disks_of(&all).await
    }

    /// Like [`Self::disks_by_broker`], for the given brokers.
    pub(crate) async fn disks_of(&self, brokers: &[i32]) -> BTreeMap<i32, DiskUsage> {
        let requests: Vec<_> =
            brokers.iter().map(|id| self.call_on_new_connection(*id, EVERYTHING)).collect();
        let responses = futures::future::join_all(requests).await.into_iter().flatten();
        responses.filter_map(|(id, response)| Some((id, DiskUsage::of(response).ok()?))).collect()
    }

    /// Sends a request on a new connection, so that a hung broker is detected by the short
    /// connection setup timeout.
    pub(crate) async fn call_on_new_connection<R: Request>(
        &self,
        id: i32,
        request: R,
    ) -> Option<(i32, R::Response)> {
        let address = self.pool.address_of(id).ok()?;
        let connection =
            Connection::open(&address, &self.pool.credentials, PROBE_TIMEOUT).await.ok()?;
        Some((
            id,
            connection.with_timeout(self.wait_policy.call_timeout()).call(&request).await.ok()?,
        ))
    }
}
