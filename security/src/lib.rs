//! Principals, ACLs, stored credentials and quotas.
