//! Interns topic names during decoding: consecutive partitions of a topic share one allocation.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use serde::Deserializer;
use serde::de::{Error, Visitor};

thread_local! {
    /// The name that this thread decoded last.
    static LAST: RefCell<Arc<str>> = RefCell::new("".into());
}

/// Decodes a topic name, without allocating if it equals the previous one.
pub(crate) fn deserialize_shared<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<str>, D::Error> {
    from.deserialize_str(NameVisitor)
}

struct NameVisitor;

impl Visitor<'_> for NameVisitor {
    type Value = Arc<str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Arc<str>, E> {
        Ok(LAST.with_borrow_mut(|last| {
            if **last != *name {
                *last = name.into();
            }
            last.clone()
        }))
    }
}
