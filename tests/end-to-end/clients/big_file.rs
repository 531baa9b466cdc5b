//! Produces up to a million lines of real text while leaders are killed, and consumes them byte for
//! byte.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use tests::with_cluster;

const PARTITIONS: i32 = 3;

/// The number of lines to produce. A third of this number must exceed the capacity of kcat's
/// producer queue.
fn line_count() -> usize {
    tests::quick_or_soak(360_000, 1_000_000)
}

#[test]
fn a_large_file_round_trips_unchanged_through_leader_kills() {
    let text = sample_text();
    with_cluster(&[], |cluster| {
        cluster.create_topic("text", PARTITIONS, &[]);
        // Feed kcat the text in thirds. It buffers at most 100,000 records, so when a leader is
        // killed after one third, some records are written and others are still in flight.
        let mut producer = cluster
            .kcat(
                "-P -E -t text -X acks=all -X enable.idempotence=true -X socket.timeout.ms=3000 \
                 -X reconnect.backoff.max.ms=200",
            )
            .argument("-K\t")
            .start();
        let parts = split_in_thirds(&text);
        producer.write_stdin(parts[0].as_bytes());
        let first = cluster.kill("leader text 0");
        producer.write_stdin(parts[1].as_bytes());
        cluster.janus_json(&format!("start broker {first}"));
        cluster.wait_until_in_sync();
        let second = cluster.kill("leader text 1");
        producer.write_stdin(parts[2].as_bytes());
        cluster.janus_json(&format!("start broker {second}"));
        let (status, said) = producer.close_stdin_and_wait();
        assert!(status.success(), "{status}: {said:?}");
        let failed = said.iter().filter(|line| line.contains("Delivery failed")).count();
        assert_eq!(failed, 0, "{said:?}");

        let mut lines: Vec<String> = Vec::new();
        for partition in 0..PARTITIONS {
            let file = cluster.scratch_dir().join(format!("partition-{partition}"));
            cluster
                .kcat(&format!("-C -t text -p {partition} -o beginning -e -q"))
                .argument("-f")
                .argument("%k\t%s\n")
                .output_to(&file)
                .run_successfully();
            let read = std::fs::read_to_string(&file).unwrap();
            let before = lines.len();
            lines.extend(read.lines().map(str::to_owned));
            let ordered = lines[before..].is_sorted_by(|a, b| a[..7] < b[..7]);
            assert!(ordered, "partition {partition} is out of order or has a line twice");
            assert!(
                lines.len() > before + line_count() / 10,
                "partition {partition} has few lines"
            );
        }
        lines.sort_unstable();
        let came_out: String = lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
        assert_eq!(came_out.len(), text.len());
        assert!(came_out == text, "the text has changed");
    });
}

/// Numbered lines from this machine's documentation files, repeated as needed.
fn sample_text() -> String {
    let mut files = Vec::new();
    for folder in ["/usr/share/common-licenses", "/usr/share/doc", "/usr/share/perl"] {
        collect_files(Path::new(folder), &mut files);
    }
    files.sort();
    let lines: Vec<String> = files
        .iter()
        .filter_map(|path| std::fs::read_to_string(path).ok())
        .flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>())
        // Skip lines that are very long or contain a carriage return or NUL. Each line becomes one
        // record, and kcat splits records only at line feeds.
        .filter(|line| !line.contains(['\r', '\0']) && line.len() < 10_000)
        .take(line_count())
        .collect();
    assert!(!lines.is_empty(), "this machine has no documentation");
    let mut text = String::new();
    for (number, line) in lines.iter().cycle().take(line_count()).enumerate() {
        writeln!(text, "{number:07}\t{line}").unwrap();
    }
    text
}

fn collect_files(folder: &Path, files: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        match path.symlink_metadata() {
            Ok(metadata) if metadata.is_dir() => collect_files(&path, files),
            Ok(metadata) if metadata.is_file() => files.push(path),
            _ => {}
        }
    }
}

/// The text in three parts of whole lines.
fn split_in_thirds(text: &str) -> [&str; 3] {
    let after_line = |at: usize| at + text[at..].find('\n').map_or(0, |end| end + 1);
    let boundary = |at: usize| (at..text.len()).find(|at| text.is_char_boundary(*at)).unwrap();
    let first = after_line(boundary(text.len() / 3));
    let second = after_line(boundary(2 * text.len() / 3));
    [&text[..first], &text[first..second], &text[second..]]
}
