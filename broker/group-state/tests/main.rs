//! Tests of both group protocols, as one program.

mod consumer;
mod scripts;
mod wire;
