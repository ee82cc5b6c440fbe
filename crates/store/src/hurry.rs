//! What a read does when it needs the disk. That depends on its thread, and on the locks that it
//! holds, which the store does not know. So the caller sets one of these modes around the read:
//!
//! | mode | for | at a miss |
//! |---|---|---|
//! | none | the worker and flushes | waits |
//! | [`patiently`] | readers under the state's lock, and query functions | unlocks, waits, and tries again |
//! | [`from_memory`] | plain reads on callers' threads, and on the reader's | gives up |
//! | [`hurried`] | the engine's thread | gives up, and so it does if it takes long |
//!
//! While a read has given up, the versions report a failure on its thread alone. So nothing is kept
//! of what it has found. Bytes that were waited for are checked by the next attempt, like any
//! others.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use super::disk::File;
use super::{Portion, StoreError};
use plimsoll_core::key::{Direction, Key, KeyRange};
use plimsoll_core::thunk::{coldness, lookahead};
use plimsoll_core::transaction::Versioned;

/// How many keys and blocks a hurried read may look at, which takes some hundred microseconds.
const STEPS: usize = 512;
/// A read from the system's cache counts as so many.
const READ_STEPS: usize = 32;

/// A scan that has to wait has so many further bytes fetched.
const AHEAD_BYTES: u64 = 256 << 10;
/// A scan that gets on keeps so many of its loads, which is enough for its position in every run.
const LOADS_KEPT: usize = 32;

type Entries = Vec<(Key, Versioned)>;

/// Is told when its thread begins to wait for the disk, and when that is over.
pub trait Waiter {
    /// It may be called under the state's lock.
    fn set_waiting(&self, is_waiting: bool);
}

/// Bytes that only the medium has.
#[derive(Debug)]
pub struct Load {
    file: Arc<dyn File>,
    offset: u64,
    bytes: Vec<u8>,
    scan: Option<Direction>,
}

#[derive(Default)]
struct Attempts {
    missed: Option<Load>,
    /// What a scan had found before its miss, and the keys that it had not passed.
    progress: Option<(Entries, KeyRange)>,
    /// The next attempt finds these here, however small the caches are.
    loaded: VecDeque<(Load, io::Result<()>)>,
}

/// Whose thread a read is on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Thread {
    Own,
    /// That of the program, see [`as_guest`].
    Borrowed,
    /// The same, while it waits for a load between two attempts.
    BorrowedAndLoading,
}

thread_local! {
    static THREAD: Cell<Thread> = const { Cell::new(Thread::Own) };
    /// The steps that are left, while this thread must not wait.
    static LEFT: Cell<Option<usize>> = const { Cell::new(None) };
    static ATTEMPTS: RefCell<Attempts> = RefCell::default();
    static WAITER: RefCell<Option<Arc<dyn Waiter>>> = const { RefCell::new(None) };
}

// Every read asks several times, and of a thread-local's methods only `try_with` is inlined.
#[inline(always)]
fn left() -> Option<usize> {
    LEFT.try_with(Cell::get).unwrap_or(None)
}

#[inline(always)]
fn set_left(steps: Option<usize>) {
    let _ = LEFT.try_with(|left| left.set(steps));
}

/// Runs a function when it is dropped, so also after a panic.
struct Finally<F: FnMut()>(F);

impl<F: FnMut()> Drop for Finally<F> {
    #[inline]
    fn drop(&mut self) {
        self.0();
    }
}

#[inline(always)]
fn attempt<T>(steps: usize, read: impl FnOnce() -> T) -> Option<T> {
    let before = left();
    set_left(Some(steps));
    let _end = Finally(|| set_left(before));
    let found = read();
    (!has_given_up()).then_some(found)
}

/// A load keeps its file open, and with it the lock on the data directory.
#[cold]
fn forget_attempts<T>() -> Option<T> {
    ATTEMPTS.take();
    None
}

/// Returns the result of `read`, unless it needs the disk or takes long.
#[inline]
pub fn hurried<T>(read: impl FnOnce() -> T) -> Option<T> {
    attempt(STEPS, read).or_else(forget_attempts)
}

/// Returns the result of `read`, unless it needs the disk.
#[inline]
pub fn from_memory<T>(read: impl FnOnce() -> T) -> Option<T> {
    attempt(usize::MAX, read).or_else(forget_attempts)
}

/// The same, but it returns what is missing, for another thread to [go on with](after_loading).
#[inline]
pub fn from_memory_or_load<T>(read: impl FnOnce() -> T) -> Result<T, Option<Box<Load>>> {
    attempt(usize::MAX, read).ok_or_else(|| ATTEMPTS.take().missed.map(Box::new))
}

/// Waits for the bytes that another thread has missed, and then lets `read` find them.
pub fn after_loading<T>(load: Option<Box<Load>>, read: impl FnOnce() -> T) -> T {
    let _end = Finally(|| _ = forget_attempts::<()>());
    load.into_iter().for_each(|load| _ = load.carry_out());
    read()
}

impl Load {
    /// Returns `false` if it has [given up](may_give_up_load).
    fn carry_out(mut self) -> bool {
        let before = THREAD.get();
        if before == Thread::Borrowed {
            THREAD.set(Thread::BorrowedAndLoading);
        }
        let result = wait(&*self.file, self.offset, &mut self.bytes, self.scan);
        let has_given_up =
            may_give_up_load() && matches!(&result, Err(error) if error.kind() == io::ErrorKind::WouldBlock);
        THREAD.set(before);
        ATTEMPTS.with_borrow_mut(|all| all.loaded.push_back((self, result)));
        !has_given_up
    }
}

/// Runs `read` on a thread of the program. It waits for the disk like any other, but not for long
/// for a file descriptor, because this may be the only thread that would free one.
#[inline]
pub fn as_guest<T>(read: impl FnOnce() -> T) -> T {
    let before = THREAD.try_with(|thread| thread.replace(Thread::Borrowed));
    let _end = Finally(|| _ = THREAD.try_with(|thread| thread.set(before.unwrap_or(Thread::Own))));
    read()
}

/// Whether the read that is under way may fail with [`io::ErrorKind::WouldBlock`], although it was
/// asked to wait.
pub(super) fn may_give_up_load() -> bool {
    THREAD.get() == Thread::BorrowedAndLoading
}

/// Whether this thread is within [`hurried`].
pub(super) fn is_hurried() -> bool {
    left().is_some_and(|steps| steps <= STEPS)
}

/// Repeats `read` until it has all that it needs of the disk, and waits between the attempts.
/// Within one of the other modes, it only calls `read`.
#[inline(always)]
pub fn patiently<T>(mut read: impl FnMut() -> T) -> T {
    if left().is_some() {
        return read();
    }
    attempt(usize::MAX, &mut read).unwrap_or_else(|| again(&mut read))
}

#[cold]
fn again<T>(read: &mut dyn FnMut() -> T) -> T {
    let _end = Finally(|| _ = forget_attempts::<()>());
    loop {
        if let Some(load) = ATTEMPTS.with_borrow_mut(|all| all.missed.take())
            && !load.carry_out()
        {
            // A last attempt without any steps returns the failure of a read that has given up.
            set_left(Some(0));
            let _end = Finally(|| set_left(None));
            return read();
        }
        if let Some(found) = attempt(usize::MAX, &mut *read) {
            return found;
        }
    }
}

/// The same for one scan of the versions, where each attempt goes on from the miss of the last one.
#[inline]
pub fn scan_patiently<E>(
    (range, mut portion): (&KeyRange, Portion),
    scan: impl Fn(&KeyRange, Portion) -> Result<Entries, E>,
) -> Result<Entries, E> {
    if left().is_some() {
        return scan(range, portion);
    }
    if let Some(found) = attempt(usize::MAX, || scan(range, portion)) {
        return found;
    }
    let (mut found, mut rest) = (Entries::new(), range.clone());
    let last = again(&mut || {
        if let Some((entries, unpassed)) = ATTEMPTS.with_borrow_mut(|all| all.take_progress(&rest)) {
            portion.entries -= entries.len();
            portion.bytes = portion
                .bytes
                .saturating_sub(entries.iter().map(Portion::bytes_of).sum());
            found.extend(entries);
            rest = unpassed;
        }
        scan(&rest, portion)
    });
    found.extend(last?);
    Ok(found)
}

impl Attempts {
    fn take_progress(&mut self, range: &KeyRange) -> Option<(Entries, KeyRange)> {
        let progress = self.progress.take().filter(|(_, rest)| rest != range)?;
        self.loaded.drain(..self.loaded.len().saturating_sub(LOADS_KEPT));
        Some(progress)
    }

    /// Fills `buffer` if these bytes were loaded.
    fn read(&self, file: &Arc<dyn File>, offset: u64, buffer: &mut [u8]) -> Option<io::Result<()>> {
        let is_same =
            |load: &Load| Arc::ptr_eq(&load.file, file) && (load.offset, load.bytes.len()) == (offset, buffer.len());
        let (load, result) = self.loaded.iter().find(|(load, _)| is_same(load))?;
        buffer.copy_from_slice(&load.bytes);
        Some(result.as_ref().copied().map_err(|error| match error.raw_os_error() {
            Some(code) => io::Error::from_raw_os_error(code),
            None => io::Error::new(error.kind(), error.to_string()),
        }))
    }
}

/// Keeps what a scan has found before its portion was full, if it has given up.
pub(super) fn note_progress(entries: Entries, rest: KeyRange) {
    if has_given_up() {
        ATTEMPTS.with_borrow_mut(|all| all.progress = Some((entries, rest)));
    }
}

/// Tells `waiter` whenever this thread waits for the disk, until the result is dropped.
#[must_use]
pub fn tell_of_waits(waiter: Arc<dyn Waiter>) -> impl Sized {
    let mut before = WAITER.replace(Some(waiter));
    Finally(move || WAITER.set(before.take()))
}

#[inline]
pub fn has_given_up() -> bool {
    left() == Some(0)
}

#[cold]
pub(super) fn given_up() -> StoreError {
    StoreError::of_file("", "read at once", io::ErrorKind::WouldBlock.into())
}

/// Fails if the thread is in a hurry, and cannot afford so many more steps.
#[inline]
pub(super) fn spend(steps: usize) -> Result<(), StoreError> {
    let Some(left) = left() else { return Ok(()) };
    set_left(Some(left.saturating_sub(steps)));
    if left > steps { Ok(()) } else { Err(given_up()) }
}

/// Fills `buffer` from a file in the mode of this thread. A `scan` goes on in this direction.
pub(super) fn read(file: &Arc<dyn File>, offset: u64, buffer: &mut [u8], scan: Option<Direction>) -> io::Result<()> {
    spend(READ_STEPS).map_err(|_| io::ErrorKind::WouldBlock)?;
    if let Some(loaded) = ATTEMPTS.with_borrow(|all| all.read(file, offset, buffer)) {
        return loaded;
    }
    match file.read_at_once(offset, buffer) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            if left().is_none() {
                return wait(&**file, offset, buffer, scan);
            }
            set_left(Some(0));
            let (file, bytes) = (Arc::clone(file), vec![0; buffer.len()]);
            ATTEMPTS.with_borrow_mut(|all| {
                all.missed = Some(Load {
                    file,
                    offset,
                    bytes,
                    scan,
                })
            });
            Err(error)
        }
        read => read,
    }
}

fn wait(file: &dyn File, offset: u64, buffer: &mut [u8], scan: Option<Direction>) -> io::Result<()> {
    match scan {
        Some(Direction::Forward) => file.announce(offset + buffer.len() as u64, AHEAD_BYTES),
        Some(Direction::Backward) if offset > 0 => {
            file.announce(offset.saturating_sub(AHEAD_BYTES), offset.min(AHEAD_BYTES))
        }
        _ => {}
    }
    lookahead::note_wait();
    coldness::note_wait();
    let waiter = WAITER.with_borrow(Clone::clone);
    waiter.iter().for_each(|waiter| waiter.set_waiting(true));
    let read = file.read(offset, buffer);
    waiter.iter().for_each(|waiter| waiter.set_waiting(false));
    read
}
