//! Reports the progress of self-healing (automatic reassignment of a lost broker's replicas), or
//! why it is waiting.

use metadata::healing::{MAINTENANCE, Status};

use super::Rules;
use crate::{Health, Subject};

impl Rules<'_> {
    pub(super) fn report_self_healing(&mut self) {
        let status = self.status.healing.as_ref();
        let Some(status) = status.filter(|it| **it != Status::Idle.to_string()) else { return };
        let reason = self.add_finding(Health::Healthy, Subject::Brokers, status);
        if *status == Status::Maintenance.to_string() {
            reason.set_advice(format!(
                "`janus config unset broker default {MAINTENANCE}` resumes it"
            ));
        }
    }
}
