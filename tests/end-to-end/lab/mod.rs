//! `janus lab`.

mod applications;
mod evidence;
mod experiments;
mod replay;
mod topologies;
