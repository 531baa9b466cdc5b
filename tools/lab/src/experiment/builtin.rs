//! The experiments that come with the program. Their files are in `experiments/`.

use super::Experiment;
use super::hints::closest_match;

#[derive(Debug, Clone, Copy)]
pub struct BuiltInExperiment {
    pub name: &'static str,
    pub group: ExperimentCategory,
    /// The TOML source, including comments.
    pub text: &'static str,
}

/// What an experiment is about, in the order of `janus lab list`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExperimentCategory {
    Brokers,
    Controllers,
    ModeSwitch,
    Network,
    Disks,
    Settings,
    Mixed,
    Queues,
    Applications,
}

impl ExperimentCategory {
    pub fn title(self) -> &'static str {
        match self {
            Self::Brokers => "brokers",
            Self::Controllers => "controllers",
            Self::ModeSwitch => "mode switch",
            Self::Network => "network",
            Self::Disks => "disks",
            Self::Settings => "settings",
            Self::Mixed => "mixed",
            Self::Queues => "share groups",
            Self::Applications => "your application",
        }
    }
}

macro_rules! experiments {
    ($($name:literal: $group:ident,)+) => {
        &[$(BuiltInExperiment {
            name: $name,
            group: ExperimentCategory::$group,
            text: include_str!(concat!("../../experiments/", $name, ".toml")),
        },)+]
    };
}

/// The standard suite, with which `janus lab run suite` compares the two metadata modes.
pub const SUITE: &[BuiltInExperiment] = experiments![
    "broker-stop": Brokers,
    "leader-kill": Brokers,
    "follower-kill": Brokers,
    "leader-pause": Brokers,
    "leader-cut": Network,
    "quorum-lost": Controllers,
    "controller-kill": Controllers,
    "controller-pause": Controllers,
    "controller-and-leader": Controllers,
    "everything": Mixed,
];

const MORE: &[BuiltInExperiment] = experiments![
    "random": Mixed,
    "site-loss": Mixed,
    "rolling-restart": Brokers,
    "broker-replace": Brokers,
    "live-switch": ModeSwitch,
    "mode-switch": ModeSwitch,
    "switch-kills": ModeSwitch,
    "transactions": Brokers,
    "coordinator-kill": Brokers,
    "zombie": Brokers,
    "mute": Network,
    "deaf": Network,
    "bridge": Network,
    "leader-alone": Network,
    "controller-cut": Network,
    "slow-network": Network,
    "disk-full": Disks,
    "disk-failing": Disks,
    "disk-slow": Disks,
    "power-loss": Disks,
    "power-loss-all": Disks,
    "bit-flip": Disks,
    "bucket-outage": Disks,
    "ensemble-kill": Controllers,
    "session-expiry": Controllers,
    "acks-loss": Settings,
    "unclean-election": Settings,
    "partition-count": Settings,
    "session-timeout": Settings,
    "short-session": Settings,
    "quorum-leader-cut": Network,
    "region-cut": Network,
    "clock-skew": Mixed,
    "distance": Settings,
    "queue-leader-kill": Queues,
    "queue-coordinator-kill": Queues,
    "queue-consumer-kill": Queues,
    "queue-mode-switch": Queues,
    "lost-response": Applications,
    "application-kill": Applications,
];

/// The experiments with which `janus lab list` starts, in the order in which to try them.
pub const FOR_NEWCOMERS: [&str; 10] = [
    "leader-kill",
    "leader-pause",
    "controller-kill",
    "controller-pause",
    "quorum-leader-cut",
    "quorum-lost",
    "live-switch",
    "rolling-restart",
    "acks-loss",
    "unclean-election",
];

/// The experiments that `janus lab run campaigns` repeats many times, with their repeat counts.
pub const CAMPAIGNS: &[(&str, u32)] = &[
    ("leader-kill", 70),
    ("follower-kill", 30),
    ("controller-kill", 50),
    ("leader-pause", 30),
    ("leader-cut", 10),
    ("mute", 10),
    ("deaf", 10),
    ("bridge", 10),
    ("leader-alone", 10),
    ("controller-cut", 10),
    // Run this experiment 55 times to get 50 conclusive results. A few runs are inconclusive,
    // because one randomly chosen fault stops the server that another fault targets.
    ("random", 55),
    ("everything", 20),
    ("mode-switch", 10),
    ("power-loss", 20),
    ("bit-flip", 20),
    ("quorum-lost", 5),
    ("ensemble-kill", 20),
    ("session-expiry", 10),
];

/// The experiment template that `janus lab new` writes. It explains every setting.
pub const TEMPLATE: &str = include_str!("../../experiments/template.toml");

/// All built-in experiments, starting with the standard suite.
pub fn all() -> impl Iterator<Item = BuiltInExperiment> {
    SUITE.iter().chain(MORE).copied()
}

impl BuiltInExperiment {
    /// Looks up a built-in experiment by name.
    pub fn find(name: &str) -> Option<Self> {
        all().find(|experiment| experiment.name == name)
    }

    /// The closest built-in name, to suggest after a typo.
    pub fn closest_name(name: &str) -> Option<&'static str> {
        closest_match(name, all().map(|experiment| experiment.name))
    }

    /// Parses the experiment.
    pub fn experiment(&self) -> Experiment {
        Experiment::parse(self.name, self.text).expect("a test reads every experiment")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_experiment_parses_and_has_a_description() {
        for experiment in all() {
            let read = Experiment::parse(experiment.name, experiment.text);
            let read = read.unwrap_or_else(|error| panic!("{error}"));
            for (sweep, value) in
                read.sweep.iter().flat_map(|it| it.values.iter().map(move |v| (it, v)))
            {
                let point = [(sweep.setting.clone(), value.clone())];
                Experiment::parse_with_overrides(experiment.name, experiment.text, &point).unwrap();
            }
            assert!(experiment.text.starts_with("# "), "{} is not explained", experiment.name);
        }
        Experiment::parse("template", TEMPLATE).unwrap();
        for name in CAMPAIGNS.iter().map(|it| it.0).chain(FOR_NEWCOMERS) {
            assert!(BuiltInExperiment::find(name).is_some(), "there is no experiment {name}");
        }
    }

    #[test]
    fn every_commented_out_option_of_the_template_parses() {
        let parse = |text: &str| {
            let read = Experiment::parse("mine.toml", text);
            read.unwrap_or_else(|error| panic!("{error}\n{text}"))
        };
        // Check that the template still parses when any one of its commented-out settings is
        // uncommented.
        let is_setting = |line: &&str| {
            let key = line.strip_prefix("# ").and_then(|line| line.split_once(" = "));
            key.is_some_and(|(key, _)| key.chars().all(|it| it == '_' || it.is_ascii_lowercase()))
        };
        let settings: Vec<&str> = TEMPLATE.lines().filter(is_setting).collect();
        assert!(settings.len() > 4, "{settings:?}");
        for line in settings {
            parse(&TEMPLATE.replace(line, &line[2..]));
        }
        // The template's comments list the fault actions with example settings. Check that each
        // action parses with those settings.
        let (before, fault) = TEMPLATE.split_once("kill = \"leader 0\"\n").unwrap();
        let kinds = before.lines().filter_map(|line| line.strip_prefix("#   "));
        let kinds = kinds.filter(|line| line.starts_with(|it: char| it.is_ascii_lowercase()));
        let mut count = 0;
        for line in kinds {
            let kind = line.split(' ').next().unwrap();
            let named = line.split([',', ':', ';']).map(str::trim);
            let named = named.filter(|it| it.contains(" = "));
            let named = named.map(|setting| setting.split(" or ").next().unwrap());
            let mut written: String = named.map(|setting| format!("{setting}\n")).collect();
            if !written.starts_with(&format!("{kind} = ")) {
                written += &format!("{kind} = \"leader 0\"\n");
            }
            let rest = if line.contains("omit for_s") {
                fault.replace("\nfor_s = 2", "")
            } else {
                fault.to_owned()
            };
            parse(&format!("{before}{written}{rest}"));
            count += 1;
        }
        assert!(count > 11, "{count} kinds");
        // The template's comments list the fault targets in quotes. Check that each of them parses.
        let (_, targets) = before.rsplit_once("Targets are resolved").unwrap();
        let targets: Vec<&str> = targets.split('"').skip(1).step_by(2).collect();
        assert!(targets.len() > 9, "{targets:?}");
        for name in targets {
            parse(&format!("{before}kill = \"{name}\"\n{fault}"));
        }
    }

    #[test]
    fn a_config_error_is_reported_with_its_line_and_a_suggestion() {
        let refused = |from: &str, to: &str| {
            assert!(TEMPLATE.contains(from), "{from} is gone");
            Experiment::parse("mine.toml", &TEMPLATE.replace(from, to)).unwrap_err().to_string()
        };
        let line_of = |text: &str| {
            let at = TEMPLATE.lines().position(|line| line.starts_with(text)).unwrap();
            format!("mine.toml, line {}: ", at + 1)
        };
        for (from, to, line, meant) in [
            ("\nrepeats =", "\nrepeat =", "repeats", "did you mean `repeats`?"),
            ("\nbrokers = 3", "\nbrokers = 30", "brokers", "30 is not between 1 and 9"),
            ("kill = \"leader 0\"", "kil = \"leader 0\"", "kill", "did you mean `kill`?"),
            ("kill = \"leader 0\"", "kill = \"leadr 0\"", "kill", "did you mean 'leader'?"),
            ("timeouts = \"equal\"", "timeouts = \"equl\"", "timeouts", "mean `equal`?"),
        ] {
            let error = refused(from, to);
            assert!(error.starts_with(&line_of(line)), "{error}");
            assert!(error.contains(meant), "{error}");
        }
        let error = refused("for_s = 2", "");
        assert!(error.starts_with(&line_of("[[fault]]")), "{error}");
        assert!(error.contains("missing duration"), "{error}");
    }
}
