//! SASL mechanisms, JAAS configuration and principal mapping rules.
