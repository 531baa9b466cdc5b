//! Measures the machine itself: fdatasync, loopback latency, memory bandwidth and page faults.
//!
//! These are measured before and after a benchmark run. A large difference means that the machine
//! was busy or its performance changed.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;

const FLUSHES: usize = 300;
const ROUND_TRIPS: usize = 5_000;
const COPIES: usize = 40;
const COPY_BYTES: usize = 64 << 20;
const FRESH_BYTES: usize = 512 << 20;
const PAGE_BYTES: usize = 4096;

/// The largest relative change in the machine's measured speed that still counts as stable.
const MOVED_MAX: f64 = 0.15;

/// Calibration results: medians, except for the mean of `fresh_page_us`.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct MachineCalibration {
    /// `fdatasync` after a 4 KiB write to already allocated blocks.
    pub fdatasync_us: f64,
    /// A 128-byte round trip between two threads.
    pub loopback_round_trip_us: f64,
    /// The memory bandwidth when copying 64 MiB, which is more than the CPU caches hold.
    pub memcpy_gb_per_s: f64,
    /// The time for the first write to a newly allocated 4 KiB page. This is slow on a VM that
    /// returns free memory to its host, and brokers pay it for every page that they append to a
    /// log.
    pub fresh_page_us: f64,
}

impl MachineCalibration {
    /// Measures the machine, which takes a few seconds. `folder` must be on the clusters' data
    /// disk.
    pub(crate) fn measure(folder: &Path) -> Result<Self> {
        Ok(Self {
            fdatasync_us: measure_fdatasync_us(folder).context("cannot measure fdatasync")?,
            loopback_round_trip_us: measure_loopback_round_trip_us()
                .context("cannot measure loopback")?,
            memcpy_gb_per_s: measure_memcpy_gb_per_s(),
            fresh_page_us: measure_page_fault_us(),
        })
    }

    /// Describes each measurement that differs from `later` by more than 15 %. Ignores the page
    /// fault time, which varies with how much memory was recently freed.
    pub(crate) fn describe_drift(&self, later: &Self) -> Vec<String> {
        let pairs = [
            ("fdatasync", self.fdatasync_us, later.fdatasync_us),
            ("loopback", self.loopback_round_trip_us, later.loopback_round_trip_us),
            ("memcpy", self.memcpy_gb_per_s, later.memcpy_gb_per_s),
        ];
        let moved = pairs.into_iter().filter(|(_, a, b)| (b / a - 1.0).abs() > MOVED_MAX);
        moved.map(|(name, a, b)| format!("{name} {a:.1} -> {b:.1}")).collect()
    }
}

fn measure_fdatasync_us(folder: &Path) -> Result<f64> {
    let file: File = tempfile::tempfile_in(folder)?;
    let block = [7u8; 4096];
    for index in 0..FLUSHES {
        file.write_all_at(&block, (index * block.len()) as u64)?;
    }
    file.sync_all()?;
    let times = (0..FLUSHES).map(|index| {
        let begin = Instant::now();
        file.write_all_at(&block, (index * block.len()) as u64)?;
        file.sync_data()?;
        Ok(begin.elapsed())
    });
    Ok(median_us(times.collect::<Result<_>>()?))
}

fn measure_loopback_round_trip_us() -> Result<f64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut near = TcpStream::connect(listener.local_addr()?)?;
    let (mut far, _) = listener.accept()?;
    for stream in [&near, &far] {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    }
    let echo = std::thread::spawn(move || -> std::io::Result<()> {
        let mut message = [0u8; 128];
        for _ in 0..ROUND_TRIPS {
            far.read_exact(&mut message)?;
            far.write_all(&message)?;
        }
        Ok(())
    });
    let mut message = [0u8; 128];
    let mut times = Vec::with_capacity(ROUND_TRIPS);
    for _ in 0..ROUND_TRIPS {
        let begin = Instant::now();
        near.write_all(&message)?;
        near.read_exact(&mut message)?;
        times.push(begin.elapsed());
    }
    echo.join().expect("the echo does not panic")?;
    Ok(median_us(times))
}

fn measure_memcpy_gb_per_s() -> f64 {
    let from = vec![1u8; COPY_BYTES];
    let mut to = vec![0u8; COPY_BYTES];
    let copy = |_| {
        let begin = Instant::now();
        to.copy_from_slice(std::hint::black_box(&from));
        std::hint::black_box(&mut to);
        begin.elapsed()
    };
    let median_us = median_us((0..COPIES).map(copy).collect());
    COPY_BYTES as f64 / median_us / 1e3
}

fn measure_page_fault_us() -> f64 {
    // A zeroed allocation of this size is mapped lazily, so its pages have not been faulted in.
    let mut memory = vec![0u8; FRESH_BYTES];
    let begin = Instant::now();
    memory.iter_mut().step_by(PAGE_BYTES).for_each(|byte| *byte = 1);
    std::hint::black_box(&mut memory);
    begin.elapsed().as_secs_f64() * 1e6 / (FRESH_BYTES / PAGE_BYTES) as f64
}

fn median_us(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64() * 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_measurements_are_positive() {
        let folder = tempfile::tempdir().unwrap();
        let it = MachineCalibration::measure(folder.path()).unwrap();
        let figures =
            [it.fdatasync_us, it.loopback_round_trip_us, it.memcpy_gb_per_s, it.fresh_page_us];
        assert!(figures.iter().all(|figure| *figure > 0.0), "{it:?}");
        assert!(it.describe_drift(&it).is_empty());
    }

    #[test]
    fn a_slowdown_is_reported_as_drift() {
        let before = MachineCalibration {
            fdatasync_us: 100.0,
            loopback_round_trip_us: 20.0,
            memcpy_gb_per_s: 9.0,
            fresh_page_us: 0.5,
        };
        let after = MachineCalibration { fdatasync_us: 120.0, ..before };
        assert_eq!(before.describe_drift(&after), ["fdatasync 100.0 -> 120.0"]);
    }
}
