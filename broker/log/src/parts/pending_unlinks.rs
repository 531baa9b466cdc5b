//! The files of deleted segments, which wait for `file.delete.delay.ms`.

use std::path::PathBuf;

/// Files renamed to `.deleted`, each with the monotonic time after which it may be unlinked.
#[derive(Debug, Default)]
pub(crate) struct PendingUnlinks(Vec<(PathBuf, i64)>);

impl PendingUnlinks {
    pub(crate) fn add(&mut self, paths: Vec<PathBuf>, monotonic_ms: i64) {
        self.0.extend(paths.into_iter().map(|path| (path, monotonic_ms)));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn take_due(&mut self, monotonic_ms: i64) -> Vec<PathBuf> {
        self.0.extract_if(.., |(_, at_ms)| *at_ms <= monotonic_ms).map(|it| it.0).collect()
    }
}
