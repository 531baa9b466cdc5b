//! Tests of the whole codec, all driven by the schemas and the table of codecs, so that a new
//! message or version is covered the day it appears.
//!
//! `sample` makes valid bytes of any message by reading its schema, independently of the generated
//! code. The generated code must read and write them back unchanged (`round_trip`), as must the
//! crate `kafka-protocol` (`differential`) and Kafka's own Java classes (`oracle`). `hostile`
//! breaks them.

#[allow(dead_code, reason = "shared with the build script")]
#[path = "../../build/schema.rs"]
mod schema;

mod codecs;
mod differential;
mod hostile;
mod oracle;
mod round_trip;
mod sample;
mod served;
mod wire_types;
