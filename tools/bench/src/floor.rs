//! Measures a lower bound on the brokers' CPU time for a workload, by making only the socket and
//! file system calls that replication requires.
//!
//! A leader thread receives batches, appends each to a partition's file, and sends it to two
//! followers and a consumer. The followers also append it to a file. The CPU time of the producer
//! and the consumer is not counted.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::{io, thread};

use anyhow::{Context, Result};
use util::procinfo;

use crate::load::PARTITIONS;
use crate::pages::PrefaultedPages;

/// The producer's `batch.size`.
const BATCH_BYTES: usize = 128 << 10;

pub(crate) fn measure_minimum_cpu_seconds(bytes: u64) -> Result<f64> {
    measure_relay_cpu_seconds(bytes as usize / BATCH_BYTES)
        .context("cannot measure the socket and file calls")
}

fn measure_relay_cpu_seconds(batches: usize) -> io::Result<f64> {
    let mut pages = PrefaultedPages::new((batches * BATCH_BYTES) as u64)?;
    let (mut producer, leader) = socket_pair()?;
    let (to_consumer, consumer) = socket_pair()?;
    let ((to_first, first), (to_second, second)) = (socket_pair()?, socket_pair()?);
    let create = || create_log_files(PARTITIONS);
    let (leader_log, first_log, second_log) = (create()?, create()?, create()?);
    thread::scope(|scope| {
        let servers = [
            scope.spawn(move || {
                relay_and_measure_cpu(
                    batches,
                    leader,
                    leader_log,
                    vec![to_first, to_second, to_consumer],
                )
            }),
            scope.spawn(move || relay_and_measure_cpu(batches, first, first_log, Vec::new())),
            scope.spawn(move || relay_and_measure_cpu(batches, second, second_log, Vec::new())),
        ];
        scope.spawn(move || relay_and_measure_cpu(batches, consumer, Vec::new(), Vec::new()));
        let batch = vec![7; BATCH_BYTES];
        let sent = (1..=batches).try_for_each(|number| {
            pages.release_for_sent_bytes((number * BATCH_BYTES) as u64)?;
            producer.write_all(&batch)
        });
        drop(producer);
        let cpu_s: io::Result<f64> =
            servers.into_iter().map(|it| it.join().expect("no relay panics")).sum();
        cpu_s.and_then(|cpu_s| sent.map(|()| cpu_s))
    })
}

/// Reads batches from a socket, appends them to `log` and forwards them to `to`. Returns the
/// thread's CPU seconds, excluding the deletion of the files.
fn relay_and_measure_cpu(
    batches: usize,
    mut from: TcpStream,
    log: Vec<File>,
    mut to: Vec<TcpStream>,
) -> io::Result<f64> {
    let mut batch = vec![0; BATCH_BYTES];
    for number in 0..batches {
        from.read_exact(&mut batch)?;
        if let Some(mut file) = log.get(number % PARTITIONS as usize) {
            file.write_all(&batch)?;
        }
        to.iter_mut().try_for_each(|stream| stream.write_all(&batch))?;
    }
    own_cpu_seconds()
}

pub(crate) fn own_cpu_seconds() -> io::Result<f64> {
    procinfo::own_thread_cpu_s()
        .ok_or_else(|| io::Error::other("cannot read the CPU time of a thread"))
}

pub(crate) fn create_log_files(partitions: i32) -> io::Result<Vec<File>> {
    (0..partitions).map(|_| tempfile::tempfile()).collect()
}

pub(crate) fn socket_pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let sender = TcpStream::connect(listener.local_addr()?)?;
    sender.set_nodelay(true)?;
    Ok((sender, listener.accept()?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copying_takes_cpu_time() {
        assert!(measure_minimum_cpu_seconds(4 << 20).unwrap() > 0.0);
    }
}
