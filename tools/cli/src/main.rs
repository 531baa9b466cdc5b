//! The binary `janus`; everything is in the library.

use std::process::ExitCode;

fn main() -> ExitCode {
    janus::main(option_env!("JANUS_BUILD"))
}
