//! Tests of the checker, as one program.

mod files;
mod planted_faults;
