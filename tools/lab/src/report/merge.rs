//! Combines the reports of two runs for `janus lab compare`.

use std::path::{Path, PathBuf};

use super::data::{Report, combine_verdicts};
use super::differences::ConditionDifference;

impl Report {
    /// Merges two reports. Systems that appear in both are labelled with the directory of their
    /// run.
    pub(super) fn merge_with(self, other: Self, folders: [&Path; 2], report: PathBuf) -> Self {
        let [one, two] = folders.map(|folder| {
            let name = folder.file_name().unwrap_or(folder.as_os_str());
            name.to_string_lossy().into_owned()
        });
        let twice = |id: &str| {
            let has = |report: &Self| report.systems.iter().any(|system| system.id == id);
            has(&self) && has(&other)
        };
        let both: Vec<String> =
            self.systems.iter().map(|it| it.id.clone()).filter(|id| twice(id)).collect();
        let measures = [&self, &other].into_iter().flat_map(|it| {
            vec![Some(format!("{:?}", it.measure).to_lowercase()); it.systems.len()]
        });
        let measures = (self.measure != other.measure).then(|| ConditionDifference {
            condition: "Measured gap".into(),
            values: measures.collect(),
        });
        let mut merged = Self {
            verdict: combine_verdicts([self.verdict, other.verdict].into_iter()),
            experiment: format!("{one} and {two}"),
            about: match self.about == other.about {
                true => self.about.clone(),
                false => format!("{}; {}", self.about, other.about),
            },
            report,
            seconds: self.seconds + other.seconds,
            ..self
        };
        for system in merged.systems.iter_mut().filter(|system| both.contains(&system.id)) {
            system.name = format!("{} ({one})", system.name);
        }
        for mut system in other.systems {
            if both.contains(&system.id) {
                system.name = format!("{} ({two})", system.name);
                system.id = format!("{}-2", system.id);
            }
            merged.systems.push(system);
        }
        merged.runs.extend(other.runs.into_iter().map(|mut run| {
            if both.contains(&run.system_id) {
                run.system_id = format!("{}-2", run.system_id);
            }
            run
        }));
        merged.offending.extend(other.offending);
        merged.not_shown.extend(other.not_shown);
        merged.settings.extend(other.settings);
        merged.commands.extend(other.commands);
        merged.left_out.extend(other.left_out);
        merged.differences = super::differences::find_differences(&merged.systems);
        merged.differences.extend(measures);
        merged
    }
}
