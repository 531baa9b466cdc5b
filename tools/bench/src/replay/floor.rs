//! Measures the least CPU time that a replayed workload can cost on this machine. A thread on the
//! servers' cores makes only the system calls that the workload needs, and checks the CRCs of writes.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::thread;

use anyhow::{Context, Result};

use super::client::{IN_FLIGHT, PARTITION_FETCH_BYTES};
use super::cores::CoreAllocation;
use super::topic::PARTITIONS;
use crate::floor::{create_log_files, own_cpu_seconds, socket_pair};
use crate::pages::{BYTES_PER_SENT_BYTE, PrefaultedPages};

/// About the size of a Produce response.
const RESPONSE_BYTES: usize = 64;

/// The CPU seconds for receiving, checking, appending and acknowledging `count` batches.
pub(super) fn produce_cpu_seconds(batch_bytes: usize, count: usize) -> Result<f64> {
    let mut pages = PrefaultedPages::new((batch_bytes * count) as u64 / BYTES_PER_SENT_BYTE)?;
    let mut files = create_log_files(PARTITIONS)?;
    let server = |mut stream: TcpStream| {
        let (mut buffer, responses) = (vec![0; batch_bytes.max(4096)], [0; 4096 * RESPONSE_BYTES]);
        let (mut filled, mut appended) = (0, 0);
        while appended < count {
            match stream.read(&mut buffer[filled..])? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => filled += read,
            }
            let whole = filled / batch_bytes;
            for batch in buffer[..filled].chunks_exact(batch_bytes) {
                std::hint::black_box(records::crc32c(batch));
                files[appended % PARTITIONS as usize].write_all(batch)?;
                appended += 1;
            }
            stream.write_all(&responses[..whole * RESPONSE_BYTES])?;
            buffer.copy_within(whole * batch_bytes..filled, 0);
            filled -= whole * batch_bytes;
        }
        Ok(())
    };
    let client = |mut stream: TcpStream| {
        let (batch, mut responses) =
            (vec![7; batch_bytes], io::BufReader::new(stream.try_clone()?));
        for sent in 0..count + IN_FLIGHT {
            if sent >= IN_FLIGHT {
                responses.read_exact(&mut [0; RESPONSE_BYTES])?;
            }
            if sent < count {
                pages.release_for_sent_bytes((sent * batch_bytes) as u64 / BYTES_PER_SENT_BYTE)?;
                stream.write_all(&batch)?;
            }
        }
        Ok(())
    };
    server_cpu_seconds(server, client)
}

/// The CPU seconds for sending `bytes` from the page cache, without looking at them.
pub(super) fn fetch_cpu_seconds(bytes: u64, passes: u64) -> Result<f64> {
    const FETCH_BYTES: usize = PARTITION_FETCH_BYTES as usize;
    let (mut file, fetches): (File, _) =
        (tempfile::tempfile()?, bytes.div_ceil(FETCH_BYTES as u64));
    (0..fetches * 8).try_for_each(|_| file.write_all(&[7; FETCH_BYTES / 8]))?;
    let server = |stream: TcpStream| {
        for fetch in 0..fetches * passes {
            let mut position = fetch % fetches * FETCH_BYTES as u64;
            let end = position + FETCH_BYTES as u64;
            while let left @ 1.. = (end - position) as usize {
                rustix::fs::sendfile(&stream, &file, Some(&mut position), left)?;
            }
        }
        Ok(())
    };
    let client = |mut stream: TcpStream| {
        let mut response = vec![0; FETCH_BYTES];
        (0..fetches * passes).try_for_each(|_| stream.read_exact(&mut response))
    };
    server_cpu_seconds(server, client)
}

fn server_cpu_seconds(
    server: impl FnOnce(TcpStream) -> io::Result<()> + Send,
    client: impl FnOnce(TcpStream) -> io::Result<()>,
) -> Result<f64> {
    let (cores, (near, far)) = (CoreAllocation::split_available_cores()?, socket_pair()?);
    far.set_nodelay(true)?;
    thread::scope(|scope| {
        let server = scope.spawn(move || {
            cores.pin_thread_as_server()?;
            server(far)?;
            anyhow::Ok(own_cpu_seconds()?)
        });
        let sent = cores.run_on_client_cores(|| Ok(client(near)?));
        let cpu_s = server.join().expect("the floor's server does not panic")?;
        sent.map(|()| cpu_s)
    })
    .context("cannot measure the floor")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_floor_takes_cpu_time() {
        assert!(produce_cpu_seconds(170, 2000).unwrap() > 0.0);
        assert!(produce_cpu_seconds(130_000, 40).unwrap() > 0.0);
        assert!(fetch_cpu_seconds(3_000_000, 2).unwrap() > 0.0);
    }
}
