//! Tests of the shop's input files and shoppers, as one program.

mod input;
mod shoppers;
