//! The test binary for the demo shop's input file parsing and shopper generator.

mod input;
mod shoppers;
