//! Damages one byte of a file that holds no records: an index, a checkpoint or a marker.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::cluster::Cluster;
use crate::history::{Coverage, FileDamage, FileKind, Partition};
use crate::judge::files_in;
use crate::kernel::NodeId;
use crate::system_calls::try_with_kernel;

/// The one file that a broker cannot rebuild. It exits, and its operator restores the file.
const IDENTITY: &str = "meta.properties";

#[derive(Default)]
pub(super) struct FileDamageInjector {
    /// The intact contents of each damaged `meta.properties`, with its node.
    identities: BTreeMap<PathBuf, (NodeId, Vec<u8>)>,
}

/// A random number below `limit`.
pub(super) fn draw(limit: usize) -> Option<usize> {
    try_with_kernel(|it| it.random.below(limit.max(1) as u64) as usize)
}

/// The bits to flip in a byte: often a single one, which leaves text looking valid.
pub(super) fn draw_bits() -> Option<u8> {
    Some(if draw(2)? == 0 { 1 << draw(8)? } else { 1 + draw(255)? as u8 })
}

/// The files of a replica and of its log directory that have contents, by kind.
pub(super) fn files_by_kind(
    cluster: &Cluster,
    of: &Partition,
    node: NodeId,
) -> BTreeMap<FileKind, Vec<PathBuf>> {
    let directory = cluster.replica_directory(node, of);
    let mut files = Vec::from_iter(
        files_in(&directory).chain(directory.parent().into_iter().flat_map(files_in)),
    );
    files.retain(|it| it.metadata().is_ok_and(|it| it.is_file() && it.len() > 0));
    files.sort();
    let mut by_kind: BTreeMap<FileKind, Vec<PathBuf>> = BTreeMap::new();
    for file in files {
        if let Some(kind) = FileKind::of(&file).filter(|it| it.coverage() != Coverage::Unread) {
            by_kind.entry(kind).or_default().push(file);
        }
    }
    by_kind
}

/// Applies `damage` to the byte at `position`.
pub(super) fn damage_byte(
    cluster: &mut Cluster,
    file: &Path,
    position: u64,
    bits: u8,
    damage: FileDamage,
) -> Option<()> {
    if damage != FileDamage::ReadError {
        cluster.world.flip_bits(file, position..position + 1, bits).ok()?;
    }
    if damage != FileDamage::Byte {
        let is_transient = damage == FileDamage::ReadError;
        try_with_kernel(|it| it.add_bad_sector(file, position, is_transient))?.ok()?;
    }
    Some(())
}

/// Whether two contents differ only by damage. A replaced disk has another `meta.properties`.
fn is_same_file(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).filter(|(a, b)| a != b).count() < 8
}

impl FileDamageInjector {
    /// Damages a random byte of one of `files`. Returns a description of it.
    pub(super) fn inject(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        files: &[PathBuf],
        damage: FileDamage,
    ) -> Option<String> {
        let file = files.get(draw(files.len())?)?;
        let contents = std::fs::read(file).ok()?;
        let digits =
            Vec::from_iter((0..contents.len()).filter(|it| contents[*it].is_ascii_digit()));
        // Half of the damage to a text file changes a digit, so that the file can still be parsed.
        let (position, bits) = match contents.is_ascii() && !digits.is_empty() && draw(2)? == 0 {
            true => (digits[draw(digits.len())?], 1 << draw(4)?),
            false => (draw(contents.len())?, draw_bits()?),
        };
        let is_saved = self.identities.get(file).is_some_and(|it| is_same_file(&it.1, &contents));
        if file.ends_with(IDENTITY) && !is_saved {
            self.identities.insert(file.clone(), (node, contents));
        }
        damage_byte(cluster, file, position as u64, bits, damage)?;
        Some(format!("bits {bits:#04x} of byte {position} of {}", file.file_name()?.display()))
    }

    /// Restores the damaged `meta.properties` of a broker that has exited.
    pub(super) fn restore_identity(&mut self, node: NodeId) {
        for (file, (_, contents)) in self.identities.extract_if(.., |_, it| it.0 == node) {
            if std::fs::read(&file).is_ok_and(|found| is_same_file(&found, &contents)) {
                std::fs::remove_file(&file).and_then(|()| std::fs::write(&file, contents)).ok();
            }
        }
    }
}
