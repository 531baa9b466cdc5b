//! Lists the commands in `janus --help` by what they are for.

use std::fmt::Write;

use clap::Command;

const GROUPS: [(&str, &[&str]); 7] = [
    ("Deploy a cluster", &["up", "down", "deploy", "adopt", "mirror", "format", "security"]),
    ("Switch the mode, and manage metadata", &["mode", "quorum", "metadata", "features"]),
    ("Run failover experiments", &["lab", "demo", "bench", "kill", "pause", "resume"]),
    (
        "Operate a cluster",
        &[
            "status", "explain", "console", "top", "brokers", "config", "can-stop", "roll",
            "strays", "tier", "backup", "restore", "start", "stop", "restart", "logs",
        ],
    ),
    ("Work with records", &["topics", "produce", "consume", "groups", "transactions"]),
    ("Control access", &["acls", "users", "quotas"]),
    ("Set up this tool", &["context", "completions", "man"]),
];

/// The commands that act on the processes of a local cluster.
const LOCAL: [&str; 9] =
    ["up", "down", "start", "stop", "restart", "kill", "pause", "resume", "logs"];

/// Replaces clap's single list of subcommands, which has no groups.
pub(crate) fn with_groups(command: Command) -> Command {
    let styles = command.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut groups = String::new();
    for (title, names) in GROUPS {
        _ = writeln!(groups, "{header}{title}:{header:#}");
        for subcommand in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let (name, about) = (subcommand.get_name(), subcommand.get_about().unwrap_or_default());
            let mark = if LOCAL.contains(&name) { " *" } else { "" };
            let width = 14 - name.len();
            _ = writeln!(groups, "  {literal}{name}{literal:#}{mark:width$}{about}");
        }
        groups.push('\n');
    }
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{groups}\
         * Only for a local cluster, whose servers `janus up` runs on this machine\n\n\
         {header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn the_help_lists_every_command_once_within_100_columns() {
        let help = with_groups(Arguments::command()).render_help().to_string();
        let (groups, _) = help.split_once("Options:").unwrap();
        let rows = groups.lines().filter_map(|line| line.strip_prefix("  "));
        let mut listed = Vec::from_iter(rows.filter_map(|row| row.split(' ').next()));
        let command = Arguments::command();
        let mut commands = Vec::from_iter(command.get_subcommands().map(Command::get_name));
        listed.sort();
        commands.sort();
        assert_eq!(listed, commands);
        assert_eq!(groups.matches(" * ").count(), LOCAL.len());
        assert_eq!(groups.lines().find(|line| line.len() > 100), None);
    }
}
