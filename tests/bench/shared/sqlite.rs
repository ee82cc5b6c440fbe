//! As much of SQLite as the benchmarks need. An error is a mistake in the benchmark, and panics.

#![allow(unsafe_code, reason = "a binding as a dependency would make every test need SQLite")]
#![allow(dead_code, reason = "each benchmark uses a part")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::{null, null_mut};

type Handle = *mut c_void;

#[link(name = "sqlite3")]
unsafe extern "C" {
    fn sqlite3_open_v2(path: *const c_char, db: *mut Handle, flags: c_int, vfs: *const c_char) -> c_int;
    fn sqlite3_close_v2(db: Handle) -> c_int;
    fn sqlite3_errstr(code: c_int) -> *const c_char;
    fn sqlite3_prepare_v2(db: Handle, text: *const u8, bytes: c_int, statement: *mut Handle, rest: Handle) -> c_int;
    fn sqlite3_bind_int64(statement: Handle, place: c_int, number: u64) -> c_int;
    fn sqlite3_bind_text(statement: Handle, place: c_int, text: *const u8, bytes: c_int, free: Handle) -> c_int;
    fn sqlite3_step(statement: Handle) -> c_int;
    fn sqlite3_column_int64(statement: Handle, place: c_int) -> u64;
    fn sqlite3_column_text(statement: Handle, place: c_int) -> *const c_char;
    fn sqlite3_reset(statement: Handle) -> c_int;
    fn sqlite3_finalize(statement: Handle) -> c_int;
}

#[track_caller]
fn check(code: c_int) {
    assert!(code == 0, "SQLite: {:?}", unsafe {
        CStr::from_ptr(sqlite3_errstr(code))
    });
}

/// A connection for one thread.
pub(crate) struct Connection(Handle);

impl Connection {
    /// Opens or creates a database whose commits are as durable as ours.
    pub(crate) fn open(path: &str, cache_kib: u64) -> Self {
        const CREATE_FOR_ONE_THREAD: c_int = 0x8006;
        let path = CString::new(path).expect("a path has no zero");
        let mut db = Self(null_mut());
        check(unsafe { sqlite3_open_v2(path.as_ptr(), &mut db.0, CREATE_FOR_ONE_THREAD, null()) });
        db.execute(&format!(
            "pragma busy_timeout = 10000; pragma journal_mode = wal; pragma synchronous = full;
            pragma cache_size = -{cache_kib}"
        ));
        db
    }

    #[track_caller]
    pub(crate) fn prepare(&self, text: &str) -> Statement {
        let mut statement = Statement(null_mut());
        check(unsafe { sqlite3_prepare_v2(self.0, text.as_ptr(), text.len() as c_int, &mut statement.0, null_mut()) });
        statement
    }

    /// Runs statements that are separated by semicolons.
    #[track_caller]
    pub(crate) fn execute(&self, statements: &str) {
        for text in statements.split(';') {
            self.prepare(text).write(&[], &[]);
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // It stays open until its last statement is dropped.
        unsafe { sqlite3_close_v2(self.0) };
    }
}

pub(crate) struct Statement(Handle);

impl Statement {
    /// Binds the numbers and then the texts, and reads each row of the result.
    #[track_caller]
    pub(crate) fn run<T>(&self, numbers: &[u64], texts: &[&str], read: impl Fn(&Self) -> T) -> Vec<T> {
        const ROW: c_int = 100;
        let (mut places, mut rows) = (1.., Vec::new());
        unsafe {
            for (number, place) in numbers.iter().zip(&mut places) {
                sqlite3_bind_int64(self.0, place, *number);
            }
            for (text, place) in texts.iter().zip(places) {
                sqlite3_bind_text(self.0, place, text.as_ptr(), text.len() as c_int, null_mut());
            }
            while sqlite3_step(self.0) == ROW {
                rows.push(read(self));
            }
            check(sqlite3_reset(self.0));
        }
        rows
    }

    #[track_caller]
    pub(crate) fn write(&self, numbers: &[u64], texts: &[&str]) {
        self.run(numbers, texts, |_| ());
    }

    /// A column of the present row, within [`run`](Self::run).
    pub(crate) fn number(&self, place: c_int) -> u64 {
        unsafe { sqlite3_column_int64(self.0, place) }
    }

    /// The same for a column that holds a text.
    pub(crate) fn text(&self, place: c_int) -> String {
        let text = unsafe { CStr::from_ptr(sqlite3_column_text(self.0, place)) };
        text.to_str().expect("it is UTF-8").to_owned()
    }

    /// Has SQLite fetch that text, without copying it.
    pub(crate) fn fetch_text(&self, place: c_int) {
        unsafe { sqlite3_column_text(self.0, place) };
    }
}

impl Drop for Statement {
    fn drop(&mut self) {
        unsafe { sqlite3_finalize(self.0) };
    }
}
