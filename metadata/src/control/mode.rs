//! Starts and aborts a mode switch. The later steps are in `crate::switch`.

use super::CommandResult;
use super::state::CommandContext;
use crate::switch::{FIRST_GENERATION, StoreId};
use crate::{ControlError, ModeRecord, Record};

/// Starts a mode switch by setting its target store, or aborts one by clearing it. The request must
/// name the current metadata store and its generation number, so a request based on stale state is
/// rejected.
pub(super) fn start_or_abort_switch(
    state: CommandContext<'_>,
    requested: &ModeRecord,
) -> CommandResult {
    let reject = |reason: &str| Err(ControlError::InvalidRequest(reason.into()));
    let current = state.image.mode.as_deref();
    if requested.generation != current.map_or(FIRST_GENERATION, |mode| mode.generation)
        || current.is_some_and(|mode| !mode.serves.is_same_as(&requested.serves))
    {
        return reject("the mode has changed in the meantime; check `janus mode status`");
    }
    let prepared = current.and_then(|mode| mode.next.as_ref());
    match (prepared, &requested.next) {
        (Some(prepared), Some(next)) if prepared != next => reject(
            "another mode switch is in progress; wait for it, or cancel it with `janus mode abort`",
        ),
        (None, None) => Ok(Vec::new()),
        _ => {
            let left_at_ms = current.map_or(0, |mode| mode.left_at_ms);
            Ok(vec![Record::Mode(ModeRecord { left_at_ms, ..requested.clone() })])
        }
    }
}
