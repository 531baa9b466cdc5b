//! Selects the server that a command acts on, by ID or by its current role.

use clap::Subcommand;

/// The target of `janus kill`, `stop`, `pause`, `resume`, `start`, `restart` and `logs`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ServerTarget {
    /// A broker, by node ID
    Broker {
        /// Node ID of the broker (1, 2, ...)
        #[arg(value_name = "N")]
        id: i32,
    },
    /// A controller, by node ID, or the active controller
    Controller {
        /// Node ID (101, 102, ...) or `active`
        #[arg(value_name = "N|active", value_parser = parse_controller)]
        which: ServerSelector,
    },
    /// A ZooKeeper server, by ID, or the ensemble leader
    #[command(name = "zookeeper")]
    ZooKeeper {
        /// Server ID (1, 2, ...) or `leader`
        #[arg(value_name = "N|leader", value_parser = parse_zookeeper)]
        which: ServerSelector,
    },
    /// The leader of a partition
    Leader {
        /// Topic name
        topic: String,
        /// Partition number (0, 1, ...)
        partition: i32,
    },
    /// All servers in the cluster
    All,
}

/// Selects one server among those of a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerSelector {
    /// The server with this ID.
    Id(i32),
    /// The active controller, or the ZooKeeper leader.
    Leading,
}

fn parse_controller(word: &str) -> Result<ServerSelector, String> {
    parse(word, "active")
}

fn parse_zookeeper(word: &str) -> Result<ServerSelector, String> {
    parse(word, "leader")
}

fn parse(word: &str, leading: &str) -> Result<ServerSelector, String> {
    if word == leading {
        return Ok(ServerSelector::Leading);
    }
    word.parse().map(ServerSelector::Id).map_err(|_| format!("expected a node ID or '{leading}'"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        target: ServerTarget,
    }

    fn target(line: &str) -> Result<ServerTarget, String> {
        Line::try_parse_from(["kill"].into_iter().chain(line.split(' ')))
            .map(|line| line.target)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn every_target_form_is_parsed() {
        assert_eq!(target("broker 2"), Ok(ServerTarget::Broker { id: 2 }));
        assert_eq!(
            target("controller 101"),
            Ok(ServerTarget::Controller { which: ServerSelector::Id(101) })
        );
        assert_eq!(
            target("controller active"),
            Ok(ServerTarget::Controller { which: ServerSelector::Leading })
        );
        assert_eq!(
            target("zookeeper leader"),
            Ok(ServerTarget::ZooKeeper { which: ServerSelector::Leading })
        );
        let leader = ServerTarget::Leader { topic: "orders".into(), partition: 3 };
        assert_eq!(target("leader orders 3"), Ok(leader));
    }

    #[test]
    fn a_mistyped_word_gets_a_suggestion() {
        assert!(target("brokr 1").unwrap_err().contains("broker"));
        assert!(target("controller activ").unwrap_err().contains("'active'"));
    }
}
