//! The stack on which users' code runs, whichever thread runs it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::{io, thread};

/// The machine provides only what is used of it.
///
/// It must be enough for [`CALLS_NESTED_MAX`](crate::limits::CALLS_NESTED_MAX) thunks within each
/// other, each with a large frame. The innermost one holds a value with the [deepest allowed
/// nesting](crate::limits::VALUE_NESTING_MAX). All this must fit in a debug build, whose frames are
/// the largest. `tests/values/stack.rs` tries it with frames of a quarter of a mebibyte. Embedded
/// databases evaluate them twice in debug builds.
pub(crate) const EVALUATION_STACK_BYTES: usize = 64 << 20;

/// A thread with such a stack.
pub(crate) fn evaluating(thread: thread::Builder) -> thread::Builder {
    thread.stack_size(EVALUATION_STACK_BYTES)
}

/// Why a stack is wanted that a replica can do without.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// Something would be faster with it.
    Speed,
    /// Queries would otherwise wait for one that is slow.
    Progress,
}

/// Counts such a stack. Limits like `ulimit -d` and `ulimit -v` count all of a stack, used or not,
/// so these stacks must leave most of the address space to the program.
pub(super) struct StackPermit(());

static PERMITS: AtomicU64 = AtomicU64::new(0);

impl StackPermit {
    pub(super) fn take(purpose: Purpose) -> io::Result<Self> {
        const BYTES: u64 = EVALUATION_STACK_BYTES as u64;
        let taken = (PERMITS.fetch_add(1, Ordering::Relaxed) + 1) * BYTES;
        let permit = Self(());
        let must_stay_free = match purpose {
            Purpose::Speed => 3 * taken,
            Purpose::Progress => taken,
        };
        match address_space_left().saturating_sub(BYTES) >= must_stay_free {
            true => Ok(permit),
            false => Err(io::Error::new(
                io::ErrorKind::OutOfMemory,
                "its stack would leave too little of `ulimit -d` or `ulimit -v`",
            )),
        }
    }
}

impl Drop for StackPermit {
    fn drop(&mut self) {
        PERMITS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Fails if even the stack of an ordinary thread is better left to the heap.
pub(super) fn check_address_space() -> io::Result<()> {
    const LEFT_MIN: u64 = 64 << 20;
    match address_space_left() >= LEFT_MIN {
        true => Ok(()),
        false => Err(io::ErrorKind::OutOfMemory.into()),
    }
}

/// How many more bytes the limits of the process let it map.
#[cfg(target_os = "linux")]
fn address_space_left() -> u64 {
    use rustix::process::{Resource, getrlimit};

    let mut left = u64::MAX;
    for (resource, field) in [(Resource::Data, "VmData:"), (Resource::As, "VmSize:")] {
        let Some(limit) = getrlimit(resource).current else {
            continue;
        };
        // Without this file the limit alone has to do.
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let used = status
            .lines()
            .find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
        let used_kib = used.and_then(|used| used.parse::<u64>().ok()).unwrap_or(0);
        left = left.min(limit.saturating_sub(used_kib << 10));
    }
    left
}

#[cfg(not(target_os = "linux"))]
fn address_space_left() -> u64 {
    u64::MAX
}

/// Runs `work` on the calling thread, but on such a stack. It does nothing if there is none to be
/// had. All threads share the stacks, so there are only as many as have been in use at once.
#[cfg(any(target_arch = "x86_64", all(target_arch = "aarch64", unix)))]
pub(crate) fn try_on_evaluation_stack(work: &mut dyn FnMut()) {
    use std::cell::Cell;
    use std::sync::{Mutex, TryLockError};

    use corosensei::stack::DefaultStack;

    const SLOTS_MAX: usize = 256;

    /// Each has its own cache lines, so that threads do not slow each other down.
    #[repr(align(128))]
    struct Slot(Mutex<Option<(DefaultStack, StackPermit)>>);

    static SLOTS: [Slot; SLOTS_MAX] = [const { Slot(Mutex::new(None)) }; SLOTS_MAX];
    thread_local! {
        /// The slot that this thread has used last, so that threads keep out of each other's way.
        static LAST: Cell<usize> = const { Cell::new(0) };
    }

    #[cold]
    fn new_stack() -> io::Result<(DefaultStack, StackPermit)> {
        let permit = StackPermit::take(Purpose::Speed)?;
        Ok((DefaultStack::new(EVALUATION_STACK_BYTES)?, permit))
    }

    let lock = |index: usize| match SLOTS[index].0.try_lock() {
        Ok(slot) => Some(slot),
        // A panic leaves nothing on the stack.
        Err(TryLockError::Poisoned(slot)) => Some(slot.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    };
    let first_free = || {
        let (index, mut slot) = (0..SLOTS_MAX).find_map(|index| Some((index, lock(index)?)))?;
        if slot.is_none() {
            *slot = Some(new_stack().ok()?);
        }
        LAST.set(index);
        Some(slot)
    };
    let last = LAST.try_with(Cell::get).unwrap_or(0);
    if let Some(mut slot) = lock(last).filter(|slot| slot.is_some()).or_else(first_free)
        && let Some((stack, _)) = &mut *slot
    {
        corosensei::on_stack(stack, work);
    }
}

#[cfg(not(any(target_arch = "x86_64", all(target_arch = "aarch64", unix))))]
pub(crate) fn try_on_evaluation_stack(_: &mut dyn FnMut()) {}
