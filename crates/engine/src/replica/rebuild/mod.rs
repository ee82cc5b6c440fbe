//! Puts the state of a new database together from the replicas of a stopped one.
//!
//! The versions of one source are copied, and the records above them in the logs of all sources are
//! applied. The shell opens the sources, copies files, and gives the result to the new replicas.
//! See `docs/operate/recovery.md#rebuilding`. Tests: `tests/deploys/rebuild.rs`, and the
//! simulator's afterlife.

pub mod divide;
mod groups;
mod replay;
mod results;
mod sources;
mod states;

use std::sync::Arc;

pub use divide::{Division, Stage, check_divisible, divide};
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::{Effects, Registry, View};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::Transaction;
pub use results::Executable;
use results::{Results, Unreplayed};
pub use sources::{RebuildError, Source, Sources};
pub use states::{Gathered, Workspace};

/// Says what a thunk does, or why the rebuild must be refused.
pub type Evaluate<'a> = &'a dyn Fn(Timestamp, &Transaction, &dyn View) -> Result<Effects, String>;

/// Puts the versions together in the workspace.
///
/// # Errors
///
/// The sources do not suffice, or a medium fails.
pub fn gather(sources: &Sources, workspace: &dyn Workspace, program: Executable<'_>) -> Result<Gathered, RebuildError> {
    let kept = sources.kept();
    let state = states::open_copy(workspace, kept, GroupId::ROOT, program.registry)?;
    if kept.groups > 0 {
        return groups::gather(sources, state, workspace, program);
    }
    let results = Results::of(sources, &[kept], program, state.flushed())?;
    replay::gather(sources, state, &|executor, at, transaction| {
        results.effects(executor, at, transaction, &executor.view(at))
    })
}

/// The same for a database without groups whose records only the caller can evaluate.
///
/// # Errors
///
/// The same as for [`gather`].
pub fn gather_by(
    sources: &Sources,
    workspace: &dyn Workspace,
    registry: &Arc<Registry>,
    evaluate: Evaluate<'_>,
) -> Result<Gathered, RebuildError> {
    let kept = sources.kept();
    let state = states::open_copy(workspace, kept, GroupId::ROOT, registry)?;
    replay::gather(sources, state, &|executor, at, transaction| {
        evaluate(at, transaction, &executor.view(at)).map_err(|why| Unreplayed::Refused(kept.fault(why)))
    })
}
