//! Every message, with a module per API. The build script generates them from `schemas/`.
//!
//! A module holds the request, the response and their nested structs under the names that Kafka's
//! schemas give them. Where request and response nest different structs of one name, that of the
//! response is called `Response...`. Requests, responses and data schemas are re-exported here.

include!(concat!(env!("OUT_DIR"), "/messages.rs"));
