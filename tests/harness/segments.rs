//! Lists the log segments in a partition's directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

#[derive(Debug)]
pub struct Segment {
    pub path: PathBuf,
    pub base_offset: i64,
    pub bytes: u64,
}

/// The segments in offset order, without those that retention deletes while they are listed.
pub fn segments_in(directory: &Path) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_none_or(|it| it != "log") {
            continue;
        }
        let bytes = match path.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata?.len(),
        };
        let base_offset = path.file_stem().unwrap().to_string_lossy().parse().unwrap();
        segments.push(Segment { path, base_offset, bytes });
    }
    segments.sort_by_key(|it| it.base_offset);
    Ok(segments)
}
