//! `janus lab`.

mod applications;
mod evidence;
mod experiments;
mod libraries;
mod oracle;
mod replay;
mod topologies;
