//! Tests of the simulated kernel's guarantees. They are the first to fail if tokio, mio or std
//! start using other system calls.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::future::pending;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::sockets::WINDOW_BYTES;
use super::{DiskFaults, MILLISECOND, NodeId, SECOND, Time, address_of};
use crate::system_calls::try_with_kernel;
use crate::world::World;

const PORT: u16 = 9092;

struct TestDirectory(PathBuf);

impl TestDirectory {
    fn new(name: &str) -> Self {
        let path = format!("/dev/shm/janus-sim/test-{}-{name}", std::process::id());
        fs::create_dir_all(&path).unwrap();
        Self(path.into())
    }
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

fn run_for(world: &mut World, time: Time) {
    world.run_until(time, || false);
}

/// Runs a process to completion.
fn run_to_completion<T: 'static>(
    world: &mut World,
    node: NodeId,
    main: impl Future<Output = T> + 'static,
) -> T {
    let result = Rc::new(RefCell::new(None));
    let place = result.clone();
    world.start(node, async move { *place.borrow_mut() = Some(main.await) });
    assert!(world.run_until(3600 * SECOND, || result.borrow().is_some()), "it does not end");
    result.take().unwrap()
}

async fn connect(node: NodeId) -> io::Result<TcpStream> {
    TcpStream::connect((address_of(node), PORT)).await
}

async fn accept(node: NodeId) -> TcpStream {
    let listener = TcpListener::bind((address_of(node), PORT)).await.unwrap();
    listener.accept().await.unwrap().0
}

/// All paths under a directory, with the file contents.
fn contents(folder: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
            found.insert(path, "a directory".into());
        } else {
            found.insert(path.clone(), fs::read_to_string(path).unwrap());
        }
    }
    found
}

fn sync_directory(path: &Path) {
    File::open(path).unwrap().sync_all().unwrap();
}

#[test]
fn a_sleep_advances_only_simulated_time() {
    let mut world = World::new(1, 1);
    let slept = run_to_completion(&mut world, 0, async {
        let started = Instant::now();
        sleep(Duration::from_secs(1800)).await;
        started.elapsed()
    });
    assert_eq!(slept.as_secs(), 1800);
    assert_eq!(world.now() / SECOND, 1800);
}

#[test]
fn a_connection_is_refused_without_a_listener() {
    let mut world = World::new(1, 2);
    let error = run_to_completion(&mut world, 0, async { connect(1).await.unwrap_err() });
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    // Check that connecting to a powered-off machine hangs instead of being refused.
    world.cut_power(1);
    let answer = Rc::new(RefCell::new(None));
    let seen = answer.clone();
    world.start(0, async move { *seen.borrow_mut() = Some(connect(1).await) });
    run_for(&mut world, 60 * SECOND);
    assert!(answer.borrow().is_none());
    world.start(1, pending());
    assert!(world.run_until(600 * SECOND, || answer.borrow().is_some()));
    let error = answer.take().unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
}

#[test]
fn a_closed_connection_ends_after_its_last_byte() {
    let mut world = World::new(1, 2);
    world.start(1, async { accept(1).await.write_all(b"all").await.unwrap() });
    run_for(&mut world, MILLISECOND);
    let read = run_to_completion(&mut world, 0, async {
        let mut read = String::new();
        connect(1).await.unwrap().read_to_string(&mut read).await.unwrap();
        read
    });
    assert_eq!(read, "all");
}

#[test]
fn a_killed_process_resets_connections_with_unread_bytes() {
    let mut world = World::new(1, 2);
    world.start(1, async {
        let _open = accept(1).await;
        pending().await
    });
    run_for(&mut world, MILLISECOND);
    let error = Rc::new(Cell::new(None));
    let seen = error.clone();
    world.start(0, async move {
        let mut stream = connect(1).await.unwrap();
        stream.write_all(b"unread").await.unwrap();
        seen.set(Some(stream.read_u8().await.unwrap_err().kind()));
    });
    run_for(&mut world, SECOND);
    assert_eq!(error.get(), None);
    world.kill(1);
    assert!(world.run_until(SECOND, || error.get().is_some()));
    assert_eq!(error.get(), Some(ErrorKind::ConnectionReset));
}

#[test]
fn a_full_socket_buffer_blocks_the_writer() {
    let mut world = World::new(1, 2);
    let (written, reads) = (Rc::new(Cell::new(0)), Rc::new(tokio::sync::Notify::new()));
    let (progress, may_read) = (written.clone(), reads.clone());
    world.start(1, async move {
        let mut stream = accept(1).await;
        may_read.notified().await;
        while stream.read_buf(&mut Vec::with_capacity(1 << 16)).await.unwrap() > 0 {}
    });
    run_for(&mut world, MILLISECOND);
    world.start(0, async move {
        let mut stream = connect(1).await.unwrap();
        for _ in 0..3 * WINDOW_BYTES / 1024 {
            stream.write_all(&[7; 1024]).await.unwrap();
            progress.set(progress.get() + 1024);
        }
    });
    run_for(&mut world, 60 * SECOND);
    assert_eq!(written.get(), WINDOW_BYTES);
    reads.notify_one();
    assert!(world.run_until(60 * SECOND, || written.get() == 3 * WINDOW_BYTES));
}

#[test]
fn a_one_way_partition_holds_packets_until_it_heals() {
    let mut world = World::new(1, 2);
    let heard = Rc::new(RefCell::new([String::new(), String::new()]));
    for (node, word) in [(1, "b"), (0, "a")] {
        let heard = heard.clone();
        world.start(node, async move {
            let stream = if node == 1 { accept(1).await } else { connect(1).await.unwrap() };
            let (mut reader, mut writer) = stream.into_split();
            tokio::spawn(async move {
                for number in 0..u32::MAX {
                    writer.write_all(format!("{word}{number} ").as_bytes()).await.unwrap();
                    sleep(Duration::from_secs(1)).await;
                }
            });
            loop {
                let byte = reader.read_u8().await.unwrap();
                heard.borrow_mut()[node].push(byte.into());
            }
        });
        run_for(&mut world, MILLISECOND);
    }
    run_for(&mut world, 1500 * MILLISECOND);
    assert_eq!(*heard.borrow(), ["b0 b1 ", "a0 a1 "]);
    world.partition_link(0, 1);
    run_for(&mut world, 2 * SECOND);
    assert_eq!(*heard.borrow(), ["b0 b1 b2 b3 ", "a0 a1 "]);
    world.heal_partitions();
    run_for(&mut world, 10 * MILLISECOND);
    assert_eq!(*heard.borrow(), ["b0 b1 b2 b3 ", "a0 a1 a2 a3 "]);
}

#[test]
fn a_power_cut_of_the_sender_leaves_no_gap_in_the_received_bytes() {
    for seed in 1..20 {
        let mut world = World::new(seed, 2);
        let heard = Rc::new(RefCell::new(Vec::new()));
        let hears = heard.clone();
        world.start(1, async move {
            let mut stream = accept(1).await;
            while let Ok(number) = stream.read_u8().await {
                hears.borrow_mut().push(number);
            }
        });
        run_for(&mut world, MILLISECOND);
        world.start(0, async {
            let mut stream = connect(1).await.unwrap();
            for number in 0..=u8::MAX {
                stream.write_u8(number).await.unwrap();
                sleep(Duration::from_millis(1)).await;
            }
        });
        run_for(&mut world, 20 * MILLISECOND);
        world.partition_link(0, 1);
        run_for(&mut world, 20 * MILLISECOND);
        // Cut the sender's power while its last packet may still be in flight on the partitioned
        // link.
        world.cut_power(0);
        run_for(&mut world, 20 * MILLISECOND);
        world.heal_partitions();
        run_for(&mut world, 20 * MILLISECOND);
        let heard = heard.borrow();
        assert_eq!(*heard, (0..heard.len() as u8).collect::<Vec<u8>>());
    }
}

#[test]
fn a_lost_packet_comes_late_and_in_order() {
    let mut world = World::new(1, 2);
    world.set_packet_loss(500);
    world.start(1, async {
        let mut stream = accept(1).await;
        for number in 0..100 {
            stream.write_u8(number).await.unwrap();
        }
    });
    run_for(&mut world, MILLISECOND);
    let read = run_to_completion(&mut world, 0, async {
        let mut read = Vec::new();
        connect(1).await.unwrap().read_to_end(&mut read).await.unwrap();
        read
    });
    assert_eq!(read, (0..100).collect::<Vec<u8>>());
    assert!(world.now() > 200 * MILLISECOND, "nothing was lost");
}

#[test]
fn a_frozen_process_resumes_where_it_stopped() {
    let mut world = World::new(1, 1);
    let ticks = Rc::new(Cell::new(0));
    let counted = ticks.clone();
    world.start(0, async move {
        loop {
            sleep(Duration::from_secs(1)).await;
            counted.set(counted.get() + 1);
        }
    });
    run_for(&mut world, 2500 * MILLISECOND);
    world.set_frozen(0, true);
    run_for(&mut world, 60 * SECOND);
    assert_eq!(ticks.get(), 2);
    world.set_frozen(0, false);
    run_for(&mut world, 100 * MILLISECOND);
    assert_eq!(ticks.get(), 3);
}

#[test]
fn a_wall_clock_jumps_and_the_monotonic_one_does_not() {
    let mut world = World::new(1, 1);
    let times = Rc::new(RefCell::new(Vec::new()));
    let seen = times.clone();
    world.start(0, async move {
        loop {
            seen.borrow_mut().push((Instant::now(), SystemTime::now()));
            sleep(Duration::from_secs(10)).await;
        }
    });
    run_for(&mut world, 5 * SECOND);
    world.move_wall_clock(0, -60_000);
    run_for(&mut world, 10 * SECOND);
    let [(monotonic, wall), (later, later_wall)] = times.take()[..] else { panic!("two times") };
    assert_eq!((later - monotonic).as_secs(), 10);
    assert_eq!(wall.duration_since(later_wall).unwrap().as_secs(), 50);
}

#[test]
fn a_kill_keeps_written_data_and_a_power_cut_keeps_synced_data() {
    let folder = TestDirectory::new("contents");
    let path = folder.0.join("file");
    let mut reached = BTreeSet::new();
    for seed in 0..50 {
        fs::write(&path, "").unwrap();
        let mut world = World::new(seed, 1);
        let file = path.clone();
        run_to_completion(&mut world, 0, async move {
            let mut file = File::create(file).unwrap();
            file.write_all(b"synced").unwrap();
            file.sync_data().unwrap();
            file.write_at(b"SYN", 0).unwrap();
            file.write_all(b" and more").unwrap();
        });
        world.kill(0);
        assert_eq!(fs::read_to_string(&path).unwrap(), "SYNced and more");
        world.cut_power(0);
        let left = fs::read_to_string(&path).unwrap();
        // Ignore trailing zeros: the file's new length may have reached the disk before its data.
        let bytes = left.trim_end_matches('\0');
        let is_possible = bytes == "synced" || bytes.starts_with("SYNced");
        assert!(is_possible && " and more".starts_with(&bytes[6..]), "{left}");
        reached.insert(left);
    }
    assert!(reached.contains("synced") && reached.contains("SYNced and more"), "{reached:?}");
    assert!(reached.iter().any(|it| it.ends_with('\0')), "{reached:?}");
}

#[test]
fn destructors_of_a_killed_process_leave_no_trace() {
    struct WriteOnDrop(PathBuf);
    impl Drop for WriteOnDrop {
        fn drop(&mut self) {
            assert!(fs::write(self.0.join("new"), "farewell").is_err());
            assert!(fs::remove_file(self.0.join("old")).is_err());
        }
    }
    let folder = TestDirectory::new("destructors");
    fs::write(folder.0.join("old"), "kept").unwrap();
    let mut world = World::new(1, 1);
    let guard = WriteOnDrop(folder.0.clone());
    world.start(0, async move {
        let _guard = guard;
        pending().await
    });
    run_for(&mut world, SECOND);
    world.kill(0);
    assert_eq!(contents(&folder.0), [(folder.0.join("old"), "kept".into())].into());
}

/// Covers every intermediate directory state that a power failure can leave.
#[test]
fn directory_entries_are_durable_once_the_directory_is_synced() {
    let folder = TestDirectory::new("names");
    let mut reached = BTreeSet::new();
    for seed in 0..60 {
        fs::remove_dir_all(&folder.0).unwrap();
        fs::create_dir_all(folder.0.join("directory")).unwrap();
        for name in ["replaced", "removed"] {
            fs::write(folder.0.join(name), "old").unwrap();
        }
        let syncs = seed % 3 == 0;
        let mut world = World::new(seed, 1);
        let path = folder.0.clone();
        let states = run_to_completion(&mut world, 0, async move {
            let new = |name| {
                let mut file = File::create(path.join(name)).unwrap();
                file.write_all(b"new").unwrap();
                file.sync_all().unwrap();
            };
            let mut states = vec![contents(&path)];
            let mut step = |change: &dyn Fn()| {
                change();
                states.push(contents(&path));
            };
            step(&|| new("made"));
            step(&|| fs::rename(path.join("made"), path.join("replaced")).unwrap());
            step(&|| fs::remove_file(path.join("removed")).unwrap());
            step(&|| fs::rename(path.join("directory"), path.join("renamed")).unwrap());
            step(&|| fs::remove_dir_all(path.join("renamed")).unwrap());
            step(&|| fs::create_dir(path.join("folder")).unwrap());
            if syncs {
                sync_directory(&path);
            }
            states
        });
        world.cut_power(0);
        let left = contents(&folder.0);
        let state = states.iter().position(|it| *it == left);
        let state = state.unwrap_or_else(|| panic!("seed {seed}: {left:#?}\n{states:#?}"));
        assert!(!syncs || state == states.len() - 1, "seed {seed}: {left:#?}");
        reached.insert(state);
    }
    assert_eq!(reached, (0..=6).collect());
}

#[test]
fn a_disk_stays_full_or_failed_until_the_fault_is_cleared() {
    let folder = TestDirectory::new("faults");
    let path = folder.0.join("file");
    let mut world = World::new(1, 1);
    let write = |world: &mut World, faults| {
        world.set_disk_faults(0, faults);
        let path = path.clone();
        run_to_completion(world, 0, async move {
            let options = File::options().write(true).create(true).truncate(false).open(path);
            let written = options.and_then(|file| {
                file.write_all_at(b"0123456789", 0)?;
                file.sync_data()
            });
            written.map_err(|error| (error.kind(), error.raw_os_error()))
        })
    };
    let full = DiskFaults { room: Some(4), ..DiskFaults::default() };
    assert_eq!(write(&mut world, full).unwrap_err().0, ErrorKind::StorageFull);
    assert_eq!(fs::read_to_string(&path).unwrap(), "0123");
    let broken = DiskFaults { fails_writes: true, ..DiskFaults::default() };
    assert_eq!(write(&mut world, broken).unwrap_err().1, Some(libc::EIO));
    assert_eq!(fs::read_to_string(&path).unwrap(), "0123");
    let unsafe_disk = DiskFaults { fails_syncs: true, ..DiskFaults::default() };
    assert_eq!(write(&mut world, unsafe_disk).unwrap_err().1, Some(libc::EIO));
    assert_eq!(write(&mut world, DiskFaults::default()), Ok(()));
    world.corrupt_bytes(&path, 2..4).unwrap();
    let bytes = fs::read(&path).unwrap();
    assert_eq!(
        (&bytes[..2], &bytes[2..4], &bytes[4..]),
        (&b"01"[..], &[!b'2', !b'3'][..], &b"456789"[..])
    );
}

/// A slow disk blocks only the process that writes to it. Afterwards, that process handles the
/// input that arrived meanwhile before its timers fire.
#[test]
fn a_slow_disk_blocks_only_its_own_process() {
    let folder = TestDirectory::new("slow");
    let mut world = World::new(1, 2);
    let ticks = Rc::new(Cell::new(0));
    let counted = ticks.clone();
    world.start(1, async move {
        let mut stream = accept(1).await;
        loop {
            stream.write_u8(7).await.unwrap();
            counted.set(counted.get() + 1);
            sleep(Duration::from_millis(100)).await;
        }
    });
    run_for(&mut world, MILLISECOND);
    world.set_disk_faults(0, DiskFaults { write_time: SECOND, ..DiskFaults::default() });
    let path = folder.0.join("file");
    let (took, heard) = run_to_completion(&mut world, 0, async move {
        let mut stream = connect(1).await.unwrap();
        let listening = tokio::spawn(async move {
            timeout(Duration::from_millis(500), stream.read_u8()).await.is_ok()
        });
        tokio::task::yield_now().await;
        let started = Instant::now();
        fs::write(path, "slow").unwrap();
        (started.elapsed(), listening.await.unwrap())
    });
    assert_eq!(took.as_millis(), 1000);
    assert!(heard, "the timer ended before the byte that had arrived was seen");
    assert!((9..=11).contains(&ticks.get()), "{}", ticks.get());
}

#[test]
fn the_same_seed_produces_the_same_trace() {
    let trace = |seed| {
        let play = move || {
            let mut world = World::new(seed, 3);
            for node in 0..2 {
                world.start(node, async move {
                    let listener = TcpListener::bind((address_of(node), PORT)).await.unwrap();
                    while let Ok((mut stream, _)) = listener.accept().await {
                        tokio::spawn(async move {
                            let (mut reader, mut writer) = stream.split();
                            tokio::io::copy(&mut reader, &mut writer).await
                        });
                    }
                });
            }
            run_to_completion(&mut world, 2, async {
                for number in 0..20 {
                    let mut stream = connect(number % 2).await.unwrap();
                    let drawn = uuid::Uuid::new_v4();
                    stream.write_all(drawn.as_bytes()).await.unwrap();
                    stream.read_u128().await.unwrap();
                }
            });
            try_with_kernel(|it| (it.trace, it.delivered)).unwrap()
        };
        std::thread::spawn(play).join().unwrap()
    };
    assert_eq!(trace(1), trace(1));
    assert_ne!(trace(1), trace(2));
}
