//! The test program of the configuration crate.

mod mistakes;
mod settings;
