//! Lists the files below a directory in the order of their keys.
//!
//! A directory may have any number of entries, in any order. Each pass over it keeps only the
//! lowest names that a page can use.

use std::collections::BinaryHeap;
use std::fs;
use std::io;
use std::path::Path;

use super::is_absent;
use super::reading::modified_ms;
use crate::{Entry, PAGE_KEYS, key};

pub(super) fn page(root: &Path, prefix: &str, after: &str) -> io::Result<Vec<Entry>> {
    let mut page = Vec::new();
    extend(&mut page, root, prefix, after)?;
    Ok(page)
}

fn extend(page: &mut Vec<Entry>, root: &Path, prefix: &str, after: &str) -> io::Result<()> {
    let mut visited = String::new();
    // One pass may not fill the page, because subdirectories can be empty and files can vanish.
    loop {
        let children = lowest_children(root, prefix, |child| {
            let leads_to_after = child.ends_with('/') && after.starts_with(child);
            *child > *visited && (child > after || leads_to_after)
        })?;
        let is_last_pass = children.len() < PAGE_KEYS;
        for child in children {
            visited.clone_from(&child);
            if child.ends_with('/') {
                extend(page, root, &child, after)?;
            } else {
                page.extend(entry(root, child)?);
            }
            if page.len() == PAGE_KEYS {
                return Ok(());
            }
        }
        if is_last_pass {
            return Ok(());
        }
    }
}

/// The keys of files and the prefixes of subdirectories. With its `/`, a prefix sorts as its keys do.
fn lowest_children(
    root: &Path,
    prefix: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> io::Result<Vec<String>> {
    let Some(entries) = if_present(fs::read_dir(root.join(prefix)))? else { return Ok(Vec::new()) };
    let mut lowest = BinaryHeap::new();
    for entry in entries {
        let Some(entry) = if_present(entry)? else { break };
        let mut child = format!("{prefix}{}", entry.file_name().display());
        if !key::is_valid(&child) {
            continue;
        }
        if if_present(entry.file_type())?.is_some_and(|it| it.is_dir()) {
            child.push('/');
        }
        if is_wanted(&child) {
            lowest.push(child);
        }
        if lowest.len() > PAGE_KEYS {
            lowest.pop();
        }
    }
    Ok(lowest.into_sorted_vec())
}

fn entry(root: &Path, key: String) -> io::Result<Option<Entry>> {
    let metadata = if_present(root.join(&key).metadata())?.filter(|it| it.is_file());
    Ok(metadata.map(|it| Entry { key, size_bytes: it.len(), modified_ms: modified_ms(&it) }))
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_absent(&error) => Ok(None),
        result => result.map(Some),
    }
}
