//! Accepts Kerberos tickets with the system's MIT Kerberos library, which is loaded on first use.
//!
//! The library reads keys and its replay cache from files. Both are anonymous files in memory here.
//! So a keytab that is being replaced, or is corrupt, does not fail logins, and the server needs no
//! writable directory. As in Java, a restart empties the replay cache. A replayed ticket still cannot
//! finish a login, whose last message needs the session key.

mod calls;
mod keytab;

pub use calls::LibraryError;
pub use keytab::{Keytab, KeytabError};
