//! Keeps `RUST_LOG` settings from release 0.2.0 working. A logger's name is its module path, so the
//! name changes when code moves.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::Directive;

/// Pairs of a logger name in release 0.2.0 and the logger that now emits some or all of its
/// messages.
const RENAMED: &[(&str, &str)] = &[
    ("controller_core::switch::coordination", "controller_core::switch::multiplexer"),
    ("controller_core::term", "controller_core::events"),
    ("group::", "group_state::"),
    ("janus_broker::control::search", "janus_broker::control::discovery"),
    ("janus_broker::replica::disks", "janus_broker::logs::health"),
    ("janus_broker::replica::disks", "janus_broker::replica::space"),
    ("janus_broker::replica::disposal", "janus_broker::logs::disposal"),
    ("janus_broker::replica::moving", "janus_broker::logs::moving"),
    ("janus_broker::replica::opening", "janus_broker::logs::opening"),
    ("janus_broker::replica::partition::state", "janus_broker::replica::partition::corruption"),
    ("janus_broker::replica::replicas", "janus_broker::logs::manager"),
    ("janus_broker::replica::restoring", "janus_broker::logs::restoring"),
    ("janus_broker::replica::stray_store", "janus_broker::logs::stray_store"),
    ("metadata_raft::founding", "metadata_raft::bootstrap"),
    ("metadata_raft::half_done", "metadata_raft::joint_consensus"),
    ("metadata_raft::refusals", "metadata_raft::warning_limiter"),
    ("partition_log::open", "partition_log::recovery_scan"),
    ("transaction::", "transaction_state::"),
];

/// Copies each `RUST_LOG` directive that matches only a logger's old name to its new name. A
/// directive that matches only the new name takes precedence.
pub(crate) fn add_renamed_logger_directives(mut filter: EnvFilter) -> EnvFilter {
    let text = filter.to_string();
    let mut directives: Vec<(&str, &str)> =
        text.split(',').filter_map(|it| Some(it.split_at(it.find(['[', '='])?))).collect();
    // Sort the longest prefix last, so that it wins: a later directive replaces an earlier one with
    // the same target.
    directives.sort_by_key(|(prefix, _)| prefix.len());
    for &(prefix, rest) in &directives {
        for &(old, new) in RENAMED {
            let module = prefix.strip_prefix(old).unwrap_or_default();
            let (old, new) = (format!("{old}{module}"), format!("{new}{module}"));
            if selects_only(prefix, &old, &new)
                && !directives.iter().any(|(other, _)| selects_only(other, &new, &old))
                && let Ok(directive) = format!("{new}{rest}").parse::<Directive>()
            {
                filter = filter.add_directive(directive);
            }
        }
    }
    filter
}

fn selects_only(prefix: &str, logger: &str, other: &str) -> bool {
    logger.starts_with(prefix) && !other.starts_with(prefix)
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_filter_with_old_names_selects_the_renamed_loggers() {
        for (filter, expected) in [
            ("info", [false, false]),
            ("info,group=debug", [true, false]),
            ("group::rebalance", [true, false]),
            ("group::load=debug", [false, false]),
            ("debug,group::rebalance=off", [false, true]),
            ("info,janus_broker::replica=debug", [false, true]),
            ("janus_broker::replica::opening=warn,janus_broker::replica=debug", [false, false]),
            ("janus_broker=warn,janus_broker::replica::opening=debug", [false, true]),
            ("janus_broker::logs=warn,janus_broker::replica=debug", [false, false]),
        ] {
            let layer = add_renamed_logger_directives(EnvFilter::new(filter));
            let _guard =
                tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
            let enabled = [
                tracing::enabled!(target: "group_state::rebalance", Level::DEBUG),
                tracing::enabled!(target: "janus_broker::logs::opening", Level::DEBUG),
            ];
            assert_eq!(enabled, expected, "{filter}");
        }
    }

    #[test]
    fn other_filters_are_unchanged() {
        let filter = || EnvFilter::new("info,audit=debug,janus_broker=warn,group_state::load=off");
        assert_eq!(add_renamed_logger_directives(filter()).to_string(), filter().to_string());
    }
}
