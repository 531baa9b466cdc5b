//! Messages for the errors of libraries.

use std::error::Error;

/// The message of the innermost source. The outer errors of some libraries say only that something
/// failed, such as tonic's "transport error".
pub fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}
