//! Data and servers of earlier releases and of Apache Kafka.

mod adoption;
pub(crate) mod apache_kafka;
mod fixtures;
mod rolling_upgrade;
