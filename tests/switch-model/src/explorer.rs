//! A breadth-first model checker. It checks the invariants, and that every state can reach a
//! healthy one.

use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::time::Instant;

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

/// A state machine to explore.
pub(crate) trait Model {
    type State: Copy + Eq + Hash + Debug;
    type Step: Copy + Display;

    fn initial(&self) -> Self::State;
    /// Passes each enabled step to `take`, with its kind and the resulting state.
    fn for_each_step(
        &self,
        state: &Self::State,
        take: &mut dyn FnMut(StepKind, Self::Step, Self::State),
    );
    fn violated_invariant(&self, state: &Self::State) -> Option<&'static str>;
    /// Whether the state is healthy. Every state must be able to reach a healthy one without faults
    /// or operator actions.
    fn is_healthy(&self, state: &Self::State) -> bool;
    /// The newest generation of an active metadata store in `state`. Each mode switch increments
    /// the generation, so this shows how many switches the exploration reached.
    fn newest_generation(&self, state: &Self::State) -> u8;
    /// The representative of all states that differ only in process IDs (symmetry reduction).
    fn canonical(&self, state: &Self::State) -> Self::State;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepKind {
    /// A step that the servers take on their own, without a fault or an operator action.
    Program,
    /// An external event that is not guaranteed to occur: a crash, a session expiry, or an operator
    /// or client action.
    Outside,
}

enum Verdict {
    Holds,
    Broken { what: String, story: Vec<String> },
    TooLarge,
}

struct ExplorationResult {
    states: usize,
    steps: usize,
    seconds: f64,
    generation: u8,
    verdict: Verdict,
}

/// The visited states, numbered and indexed by hash.
struct VisitedStates<S> {
    all: IndexSet<S, FxBuildHasher>,
    parents: Vec<u32>,
}

const NO_PARENT: u32 = u32::MAX;

impl<S: Eq + Hash> VisitedStates<S> {
    /// Adds `state` to the visited states, and returns its index.
    fn insert(&mut self, state: S, parent: u32) -> u32 {
        let (number, is_new) = self.all.insert_full(state);
        if is_new {
            self.parents.push(parent);
        }
        number as u32
    }
}

fn explore<M: Model>(model: &M, states_max: usize) -> ExplorationResult {
    let started = Instant::now();
    let mut states = VisitedStates { all: IndexSet::default(), parents: Vec::new() };
    // The graph of steps that the servers take on their own (`StepKind::Program`), as adjacency lists:
    // the successors of state `i` are `targets[first[i]..first[i + 1]]`.
    let (mut first, mut targets) = (Vec::<u32>::new(), Vec::<u32>::new());
    let mut steps = 0;
    states.insert(model.canonical(&model.initial()), NO_PARENT);
    let mut next = 0;
    let done = |states: &VisitedStates<M::State>, steps, verdict| ExplorationResult {
        states: states.all.len(),
        steps,
        seconds: started.elapsed().as_secs_f64(),
        generation: states
            .all
            .iter()
            .map(|it| model.newest_generation(it))
            .max()
            .unwrap_or_default(),
        verdict,
    };
    while next < states.all.len() {
        let state = states.all[next];
        if let Some(what) = model.violated_invariant(&state) {
            let story = shortest_trace(model, &states, next);
            return done(&states, steps, Verdict::Broken { what: what.into(), story });
        }
        first.push(targets.len() as u32);
        model.for_each_step(&state, &mut |kind, _, to| {
            steps += 1;
            let number = states.insert(model.canonical(&to), next as u32);
            if kind == StepKind::Program && number != next as u32 {
                targets.push(number);
            }
        });
        next += 1;
        if states.all.len() > states_max {
            return done(&states, steps, Verdict::TooLarge);
        }
    }
    first.push(targets.len() as u32);
    if let Some(stuck) = find_stuck_state(model, &states.all, &first, &targets) {
        let story = shortest_trace(model, &states, stuck);
        let what = "P: no way back to one active controller that all follow".into();
        return done(&states, steps, Verdict::Broken { what, story });
    }
    done(&states, steps, Verdict::Holds)
}

/// Finds the first state from which the system cannot become healthy by its own steps
/// (`StepKind::Program`).
fn find_stuck_state<M: Model>(
    model: &M,
    all: &IndexSet<M::State, FxBuildHasher>,
    first: &[u32],
    targets: &[u32],
) -> Option<usize> {
    // Build the reverse graph, to search backward from the healthy states.
    let mut begin = vec![0u32; all.len() + 1];
    targets.iter().for_each(|target| begin[*target as usize + 1] += 1);
    (0..all.len()).for_each(|state| begin[state + 1] += begin[state]);
    let (mut free, mut sources) = (begin.clone(), vec![0u32; targets.len()]);
    for source in 0..all.len() {
        for target in &targets[first[source] as usize..first[source + 1] as usize] {
            sources[free[*target as usize] as usize] = source as u32;
            free[*target as usize] += 1;
        }
    }
    let mut reached: Vec<bool> = all.iter().map(|state| model.is_healthy(state)).collect();
    let mut queue: Vec<u32> = (0..all.len() as u32).filter(|it| reached[*it as usize]).collect();
    while let Some(state) = queue.pop() {
        for source in &sources[begin[state as usize] as usize..begin[state as usize + 1] as usize] {
            if !std::mem::replace(&mut reached[*source as usize], true) {
                queue.push(*source);
            }
        }
    }
    reached.iter().position(|reached| !reached)
}

/// The shortest trace to a state, with consistent process IDs across its steps.
fn shortest_trace<M: Model>(model: &M, states: &VisitedStates<M::State>, to: usize) -> Vec<String> {
    let mut path = vec![to];
    while states.parents[*path.last().unwrap()] != NO_PARENT {
        path.push(states.parents[*path.last().unwrap()] as usize);
    }
    path.reverse();
    let mut state = model.initial();
    let mut story = Vec::new();
    for number in &path[1..] {
        let wanted = states.all[*number];
        let mut found = None;
        model.for_each_step(&state, &mut |_, step, to| {
            if found.is_none() && model.canonical(&to) == wanted {
                found = Some((step.to_string(), to));
            }
        });
        let (line, to) = found.expect("the state was reached by one of these steps");
        story.push(line);
        state = to;
    }
    story.push(format!("= {state:?}"));
    story
}

/// The maximum number of states, to bound memory.
const STATES_MAX: usize = 30_000_000;

/// Checks models, prints a line for each, and counts unexpected results.
pub(crate) struct ModelCheckRunner {
    /// Use the larger configurations.
    pub(crate) deep: bool,
    /// Print the trace of every counterexample.
    pub(crate) stories: bool,
    /// Check only the models whose name contains this text.
    pub(crate) only: String,
    pub(crate) surprises: u32,
}

impl ModelCheckRunner {
    /// Checks one model and prints the result. `expected` is a prefix of the expected violation, or
    /// empty if all invariants must hold.
    pub(crate) fn check_model<M: Model>(
        &mut self,
        kind: &str,
        name: &str,
        expected: &str,
        model: &M,
    ) {
        let name = format!("{kind}: {name}");
        if !name.contains(&self.only) {
            return;
        }
        let ExplorationResult { states, steps, seconds, generation, verdict } =
            explore(model, STATES_MAX);
        let (found, story) = match verdict {
            Verdict::Holds => ("holds".to_owned(), Vec::new()),
            Verdict::TooLarge => ("TOO LARGE".to_owned(), Vec::new()),
            Verdict::Broken { what, story } => (what, story),
        };
        let as_expected = match expected {
            "" => found == "holds",
            expected => found.starts_with(expected),
        };
        self.surprises += u32::from(!as_expected);
        let surprise = if as_expected { "" } else { "   <-- NOT EXPECTED" };
        println!(
            "{name:<66} {states:>9} states {steps:>10} steps {seconds:>5.0} s, generation {generation}  {found}{surprise}"
        );
        if self.stories || !as_expected {
            story.iter().for_each(|line| println!("      {line}"));
        }
    }
}
