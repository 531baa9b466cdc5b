//! Key stores, trust stores and TLS connections.
