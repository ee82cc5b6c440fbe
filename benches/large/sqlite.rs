//! The workload on SQLite, with a thread and a connection for each reader, and always one writer.

use std::ffi::{CString, c_char, c_int, c_void};
use std::ptr::null_mut;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use crate::workload::{BATCH, Call, ROWS, Step, document, draw, owner};

type Handle = *mut c_void;
#[link(name = "sqlite3")]
unsafe extern "C" {
    fn sqlite3_open(path: *const c_char, db: *mut Handle) -> c_int;
    fn sqlite3_close(db: Handle) -> c_int;
    fn sqlite3_prepare_v2(db: Handle, text: *const c_char, bytes: c_int, statement: *mut Handle, rest: Handle)
    -> c_int;
    fn sqlite3_bind_int64(statement: Handle, place: c_int, number: u64) -> c_int;
    fn sqlite3_bind_text(statement: Handle, place: c_int, text: *const u8, bytes: c_int, free: Handle) -> c_int;
    fn sqlite3_step(statement: Handle) -> c_int;
    fn sqlite3_column_text(statement: Handle, place: c_int) -> *const c_char;
    fn sqlite3_reset(statement: Handle) -> c_int;
    fn sqlite3_finalize(statement: Handle) -> c_int;
}
pub(crate) struct Sqlite(Handle, std::collections::BTreeMap<&'static str, Handle>);
impl Sqlite {
    pub(crate) fn open(folder: &str) -> Self {
        let mut db = Self(null_mut(), Default::default());
        assert_eq!(
            unsafe { sqlite3_open(CString::new(format!("{folder}/db")).unwrap().as_ptr(), &mut db.0) },
            0
        );
        for text in [
            "pragma busy_timeout = 10000",
            "pragma journal_mode = wal",
            "pragma synchronous = full",
            "pragma cache_size = -1000",
            "create table if not exists documents (id integer primary key, owner, edits, text)",
            "create index if not exists by_owner on documents (owner)",
        ] {
            db.run(text, &[], "");
        }
        db
    }
    /// Returns the number of rows.
    fn run(&mut self, sql: &'static str, numbers: &[u64], text: &str) -> usize {
        unsafe {
            let (statement, mut rows) = (self.1.entry(sql).or_insert(null_mut()), 0);
            if statement.is_null() {
                assert_eq!(
                    sqlite3_prepare_v2(self.0, sql.as_ptr().cast(), sql.len() as c_int, statement, null_mut()),
                    0,
                    "{sql}"
                )
            }
            for (number, place) in numbers.iter().zip(1..) {
                sqlite3_bind_int64(*statement, place, *number);
            }
            if !text.is_empty() {
                sqlite3_bind_text(*statement, 3, text.as_ptr(), text.len() as c_int, null_mut());
            }
            while sqlite3_step(*statement) == 100 {
                sqlite3_column_text(*statement, 3);
                rows += 1
            }
            assert_eq!(sqlite3_reset(*statement), 0, "{sql}");
            rows
        }
    }
}
impl Drop for Sqlite {
    fn drop(&mut self) {
        unsafe {
            for statement in self.1.values() {
                sqlite3_finalize(*statement);
            }
            sqlite3_close(self.0);
        }
    }
}

pub(crate) fn sqlite(folder: &str, step: Step) -> Vec<Duration> {
    let began = Instant::now();
    let client = || {
        let (mut db, mut times) = (Sqlite::open(folder), Vec::new());
        for first in (0..).step_by(BATCH as usize) {
            let (id, asked) = (draw(), Instant::now());
            match step {
                Step::Load | Step::Purge if first >= ROWS.load(Relaxed) => break,
                Step::Load => {
                    db.run("begin", &[], "");
                    for row in (first..first + BATCH).map(document) {
                        db.run(
                            "insert into documents values (?, ?, 0, ?)",
                            &[row.id, row.owner],
                            &row.text,
                        );
                    }
                    db.run("commit", &[], "");
                }
                Step::Purge => drop(db.run(
                    "delete from documents where id >= ? and id < ? and id % 10",
                    &[first, first + BATCH],
                    "",
                )),
                Step::Calls(.., lasts) if began.elapsed() > lasts => break,
                Step::Calls(Call::Get, ..) => assert_eq!(db.run("select * from documents where id = ?", &[id], ""), 1),
                Step::Calls(Call::Index, ..) => assert_eq!(
                    db.run("select * from documents where owner = ? limit 20", &[owner(id)], ""),
                    20
                ),
                Step::Calls(Call::Scan, ..) => assert_eq!(
                    db.run(
                        "select * from documents where id >= ? order by id limit 1000",
                        &[id],
                        ""
                    ),
                    1000
                ),
                Step::Calls(Call::Back, ..) => assert_eq!(
                    db.run(
                        "select * from documents where id < ? order by id desc limit 1000",
                        &[id + 1000],
                        ""
                    ),
                    1000
                ),
                Step::Calls(..) => drop(db.run("update documents set edits = edits + 1 where id = ?", &[id], "")),
            }
            times.push(asked.elapsed());
        }
        times
    };
    let clients = if let Step::Calls(Call::Get | Call::Index, clients, _) = step {
        clients
    } else {
        1
    };
    std::thread::scope(|scope| {
        Vec::from_iter((0..clients).map(|_| scope.spawn(client)))
            .into_iter()
            .flat_map(|one| one.join().unwrap())
            .collect()
    })
}
