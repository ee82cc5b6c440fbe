//! The stack on which users' code runs, whichever thread runs it.

use std::thread;

/// The machine provides only what is used of it.
///
/// It must be enough for [`CALLS_NESTED_MAX`](crate::limits::CALLS_NESTED_MAX) thunks within each
/// other, each with a large frame. The innermost one holds a value with the [deepest allowed
/// nesting](crate::limits::VALUE_NESTING_MAX). All this must fit in a debug build, whose frames are
/// the largest. `tests/values/stack.rs` tries it with frames of a quarter of a mebibyte. Embedded
/// databases evaluate them twice in debug builds.
pub(crate) const EVALUATION_STACK_BYTES: usize = 64 << 20;

/// A thread with such a stack.
pub(super) fn evaluating(thread: thread::Builder) -> thread::Builder {
    thread.stack_size(EVALUATION_STACK_BYTES)
}

/// Runs `work` on the calling thread, but on such a stack, which the thread keeps for the next
/// time. It does nothing if there is none to be had.
#[cfg(any(target_arch = "x86_64", all(target_arch = "aarch64", unix)))]
pub(crate) fn try_on_evaluation_stack(work: &mut dyn FnMut()) {
    use corosensei::stack::DefaultStack;

    thread_local! {
        static SPARE: std::cell::Cell<Option<DefaultStack>> = const { std::cell::Cell::new(None) };
    }
    let _ = SPARE.try_with(|spare| {
        if let Ok(mut stack) = spare
            .take()
            .map_or_else(|| DefaultStack::new(EVALUATION_STACK_BYTES), Ok)
        {
            corosensei::on_stack(&mut stack, work);
            spare.set(Some(stack));
        }
    });
}

#[cfg(not(any(target_arch = "x86_64", all(target_arch = "aarch64", unix))))]
pub(crate) fn try_on_evaluation_stack(_: &mut dyn FnMut()) {}
