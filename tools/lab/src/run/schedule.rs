//! Decides when each fault of a repeat begins and ends: at a time, or at a request of the
//! application.

use std::time::Duration;

use anyhow::{Context, Result};
use application_history::{Interception, Route};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::index;
use tokio::task::JoinSet;

use super::supervisor::ApplicationSupervisor;
use crate::experiment::{Experiment, Fault, FaultTarget};
use crate::publisher::RunClock;

/// A request or response that the proxy holds for an aimed fault.
pub(super) struct HeldMessage {
    pub route: Route,
    pub interception: Interception,
}

/// `fault` is a position in the experiment, and `injected` one among the injected faults.
pub(super) enum Step {
    Inject {
        fault: usize,
        held: Option<HeldMessage>,
    },
    /// The application did not make the request at which the fault is aimed.
    Miss {
        fault: usize,
    },
    Restore {
        fault: usize,
        injected: usize,
    },
}

pub(super) struct Schedule<'a> {
    faults: &'a [Fault],
    application: Option<&'a ApplicationSupervisor>,
    clock: RunClock,
    timed: Vec<(u64, Step)>,
    /// The aimed faults that wait for their request.
    armed: JoinSet<Step>,
}

pub(super) fn microseconds(seconds: f64) -> u64 {
    (seconds * 1e6) as u64
}

impl<'a> Schedule<'a> {
    /// Draws the faults of repeat `number` and their times, counted from now.
    pub(super) fn draw(
        experiment: &'a Experiment,
        number: u32,
        application: Option<&'a ApplicationSupervisor>,
        clock: RunClock,
        random: &mut StdRng,
    ) -> Self {
        let (begin_us, faults) = (clock.now_us(), &experiment.faults);
        let drawn = experiment.draw.map_or(faults.len(), |draw| draw as usize);
        let mut drawn = index::sample(random, faults.len(), drawn.min(faults.len())).into_vec();
        if experiment.turns {
            let waiting = (0..faults.len()).filter(|index| faults[*index].during.is_some());
            let turn = waiting.clone().cycle().nth((number as usize - 1) / 2);
            drawn.retain(|index| faults[*index].during.is_none() || Some(*index) == turn);
        }
        drawn.sort_by_key(|index| faults[*index].during.is_some());
        let mut timed = Vec::from_iter(drawn.into_iter().map(|index| {
            let Fault { at_s, spread_s, .. } = faults[index];
            (begin_us + microseconds(at_s + spread_s * random.random::<f64>()), index)
        }));
        // Faults with the same start time are injected in the order of the file, except that those
        // which wait for a mode switch step come after the one that starts the switch.
        timed.sort_by_key(|(_, index)| (faults[*index].during.is_some(), *index));
        let timed =
            timed.into_iter().map(|(due_us, fault)| (due_us, Step::Inject { fault, held: None }));
        Self { faults, application, clock, timed: timed.collect(), armed: JoinSet::new() }
    }

    pub(super) fn restore_at(&mut self, due_us: u64, fault: usize, injected: usize) {
        self.timed.push((due_us, Step::Restore { fault, injected }));
    }

    /// Waits for the next step.
    pub(super) async fn next(&mut self) -> Result<Option<Step>> {
        loop {
            let next = (0..self.timed.len()).min_by_key(|index| self.timed[*index].0);
            let due = async {
                self.clock.sleep_until(self.timed[next?].0).await;
                next
            };
            let index = tokio::select! {
                biased;
                Some(step) = self.armed.join_next() => {
                    return Ok(Some(step.context("an aimed fault panicked")?));
                }
                Some(index) = due => index,
                else => return Ok(None),
            };
            match self.timed.remove(index) {
                (_, Step::Inject { fault, .. })
                    if let Some(aim) = self.faults[fault].aim.clone() =>
                {
                    let application = self.application.context("no application is running")?;
                    if self.faults[fault].targets.contains(&FaultTarget::Application) {
                        application.send_burst().await;
                    }
                    let mut interception = application.proxy().intercept(aim);
                    let Fault { hold_s, wait_s, .. } = self.faults[fault];
                    let [hold, wait] = [hold_s, wait_s].map(Duration::from_secs_f64);
                    self.armed.spawn(async move {
                        let Some(route) = interception.wait(wait).await else {
                            return Step::Miss { fault };
                        };
                        tokio::time::sleep(hold).await;
                        Step::Inject { fault, held: Some(HeldMessage { route, interception }) }
                    });
                }
                (_, step) => return Ok(Some(step)),
            }
        }
    }
}
