//! Planning a live switch, and taking that back. What follows from it is in `crate::switch`.

use super::Outcome;
use super::state::State;
use crate::switch::{FIRST_GENERATION, StoreId};
use crate::{ControlError, ModeRecord, Record};

/// Names the store to prepare, or none any more. Everything else must be as it is: a request that knows an older
/// state of affairs is refused.
pub(super) fn change(state: State<'_>, wanted: &ModeRecord) -> Outcome {
    let refused = |reason: &str| Err(ControlError::InvalidRequest(reason.into()));
    let current = state.image.mode.as_deref();
    if wanted.generation != current.map_or(FIRST_GENERATION, |mode| mode.generation)
        || current.is_some_and(|mode| !mode.serves.is(&wanted.serves))
    {
        return refused("the mode has changed in the meantime; check `janus mode status`");
    }
    let prepared = current.and_then(|mode| mode.next.as_ref());
    match (prepared, &wanted.next) {
        (Some(prepared), Some(next)) if prepared != next => refused(
            "another mode switch is in progress; wait for it, or cancel it with `janus mode abort`",
        ),
        (None, None) => Ok(Vec::new()),
        _ => {
            let left_at_ms = current.map_or(0, |mode| mode.left_at_ms);
            Ok(vec![Record::Mode(ModeRecord { left_at_ms, ..wanted.clone() })])
        }
    }
}
