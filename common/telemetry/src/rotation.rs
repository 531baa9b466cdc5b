//! Rotates log files by size: `broker-1.log` becomes `broker-1.log.1`, and so on.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// A log file writer that rotates the file when the next line would exceed its size limit.
#[derive(Debug)]
pub struct RotatingFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    file_bytes_max: u64,
    files: u32,
}

impl RotatingFile {
    /// Opens the log file `name` for appending, and creates `directory` if needed. Keeps at most
    /// `files` files of `file_bytes_max` each, including the current one.
    pub fn open(directory: &Path, name: &str, file_bytes_max: u64, files: u32) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let path = directory.join(name);
        let file = open_for_append(&path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { path, file, bytes, file_bytes_max, files })
    }

    /// Renames each log file to the next higher suffix, and drops the oldest.
    fn rotate(&mut self) -> io::Result<()> {
        for age in (1..self.files).rev() {
            let younger = if age == 1 { self.path.clone() } else { self.rotated_path(age - 1) };
            match fs::rename(younger, self.rotated_path(age)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        if self.files == 1 {
            fs::remove_file(&self.path)?;
        }
        self.file = open_for_append(&self.path)?;
        self.bytes = 0;
        Ok(())
    }

    fn rotated_path(&self, age: u32) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(format!(".{age}"));
        path.into()
    }
}

impl Write for RotatingFile {
    /// Writes one complete log line, never split across files. A file exceeds the size limit only
    /// if a single line does.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.bytes > 0 && self.bytes + line.len() as u64 > self.file_bytes_max {
            self.rotate()?;
        }
        self.file.write_all(line)?;
        self.bytes += line.len() as u64;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn open_for_append(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_lines_are_kept_in_order() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("logs");
        let mut rotation = RotatingFile::open(&directory, "broker-1.log", 10, 3).unwrap();
        for line in ["one\n", "two\n", "three\n", "four\n", "five\n", "a long line\n", "end\n"] {
            rotation.write_all(line.as_bytes()).unwrap();
        }
        let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
        assert_eq!(read("broker-1.log.2"), "four\nfive\n");
        assert_eq!(read("broker-1.log.1"), "a long line\n");
        assert_eq!(read("broker-1.log"), "end\n");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 3);

        // After a restart, the server appends to the existing file.
        let mut rotation = RotatingFile::open(&directory, "broker-1.log", 10, 1).unwrap();
        rotation.write_all(b"again\n").unwrap();
        assert_eq!(read("broker-1.log"), "end\nagain\n");
        rotation.write_all(b"anew\n").unwrap();
        assert_eq!(read("broker-1.log"), "anew\n");
    }
}
