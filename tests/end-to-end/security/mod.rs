//! TLS, SASL, ACLs and quotas.

mod access;
mod authentication;
mod secured_tools;
