//! `janus lab`.

mod applications;
mod evidence;
mod experiments;
mod explanations;
mod libraries;
mod oracle;
mod panics;
mod ports;
mod replay;
mod site_loss;
mod topologies;
