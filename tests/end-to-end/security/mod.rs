//! TLS, SASL, ACLs and quotas.

mod access;
mod secured_tools;
