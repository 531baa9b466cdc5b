//! Tests of the controller with its real stores, as one program.

mod parity;
mod processes;
