//! SQLite's side. It has one writer at a time, so one connection stands for any number of clients.

#![allow(unsafe_code, reason = "a binding as a dependency would make every test need SQLite")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::null_mut;
use std::time::{Duration, Instant};

use crate::application::{PAGE, User};
use crate::workload::*;

type Handle = *mut c_void;
#[link(name = "sqlite3")]
unsafe extern "C" {
    fn sqlite3_open_v2(path: *const c_char, db: *mut Handle, flags: c_int, vfs: *const c_char) -> c_int;
    fn sqlite3_close(db: Handle) -> c_int;
    fn sqlite3_errstr(code: c_int) -> *const c_char;
    fn sqlite3_prepare_v2(
        db: Handle,
        text: *const c_char,
        bytes: c_int,
        statement: *mut Handle,
        rest: *mut *const c_char,
    ) -> c_int;
    fn sqlite3_bind_int64(statement: Handle, place: c_int, number: i64) -> c_int;
    fn sqlite3_bind_text(statement: Handle, place: c_int, text: *const u8, bytes: c_int, free: Handle) -> c_int;
    fn sqlite3_step(statement: Handle) -> c_int;
    fn sqlite3_column_int64(statement: Handle, place: c_int) -> i64;
    fn sqlite3_column_text(statement: Handle, place: c_int) -> *const c_char;
    fn sqlite3_reset(statement: Handle) -> c_int;
    fn sqlite3_finalize(statement: Handle) -> c_int;
}

struct Statement(Handle);

impl Statement {
    /// Binds the numbers and then the texts, and reads each row of the result.
    fn run<T>(&self, numbers: &[u64], texts: &[&str], read: impl Fn(&Self) -> T) -> Fallible<Vec<T>> {
        const ROW: c_int = 100;
        let (mut places, mut rows) = (1.., Vec::new());
        unsafe {
            for (number, place) in numbers.iter().zip(&mut places) {
                sqlite3_bind_int64(self.0, place, *number as i64);
            }
            for (text, place) in texts.iter().zip(places) {
                sqlite3_bind_text(self.0, place, text.as_ptr(), text.len() as c_int, null_mut());
            }
            while sqlite3_step(self.0) == ROW {
                rows.push(read(self));
            }
            succeeded(sqlite3_reset(self.0))?;
        }
        Ok(rows)
    }

    fn number(&self, place: c_int) -> u64 {
        unsafe { sqlite3_column_int64(self.0, place) as u64 }
    }

    fn text(&self, place: c_int) -> String {
        unsafe { CStr::from_ptr(sqlite3_column_text(self.0, place)) }
            .to_str()
            .expect("it is UTF-8")
            .to_owned()
    }

    fn users(&self, numbers: &[u64], texts: &[&str]) -> Fallible<Vec<(u64, User)>> {
        self.run(numbers, texts, |row| {
            let id = row.number(0);
            (
                id,
                User {
                    id,
                    email: row.text(1),
                    city: row.text(2),
                    name: row.text(3),
                    balance: row.number(4) as i64,
                    joined: row.number(5),
                },
            )
        })
    }

    fn insert(&self, user: User) -> Fallible<Vec<(u64, User)>> {
        self.users(&[user.id, user.joined], &[&user.email, &user.city, &user.name])
    }
}

impl Drop for Statement {
    fn drop(&mut self) {
        unsafe { sqlite3_finalize(self.0) };
    }
}

fn succeeded(code: c_int) -> Fallible {
    ensure!(code == 0, "SQLite: {:?}", unsafe {
        CStr::from_ptr(sqlite3_errstr(code))
    });
    Ok(())
}

#[derive(Default)]
pub(crate) struct Sqlite(Handle, Tally);

impl Sqlite {
    const INSERT: &str = "insert into users values (?1, ?3, ?4, ?5, 0, ?2)";

    fn prepare(&self, text: &str) -> Fallible<Statement> {
        let (text, mut statement) = (CString::new(text)?, Statement(null_mut()));
        succeeded(unsafe { sqlite3_prepare_v2(self.0, text.as_ptr(), -1, &mut statement.0, null_mut()) })?;
        Ok(statement)
    }

    fn execute(&self, statements: &str) -> Fallible {
        statements
            .split(';')
            .try_for_each(|text| self.prepare(text)?.run(&[], &[], |_| ()).map(drop))
    }
}

impl Peer for Sqlite {
    fn load(&mut self) -> Fallible<f64> {
        const CREATE_FOR_ONE_THREAD: c_int = 0x8006;
        succeeded(unsafe { sqlite3_close(self.0) })?;
        let _ = std::fs::remove_file("users.sqlite");
        succeeded(unsafe {
            sqlite3_open_v2(
                c"users.sqlite".as_ptr(),
                &mut self.0,
                CREATE_FOR_ONE_THREAD,
                std::ptr::null(),
            )
        })?;
        self.execute(&format!(
            "pragma journal_mode = wal; pragma synchronous = full; pragma cache_size = -262144;
            create table users (id integer primary key, {COLUMNS}); create index by_city on users (city)"
        ))?;
        let (insert, started) = (self.prepare(Self::INSERT)?, Instant::now());
        for first in (0..*ROWS).step_by(BATCH as usize) {
            self.execute("begin")?;
            for id in first..first + BATCH {
                insert.insert(user(id))?;
            }
            self.execute("commit")?;
        }
        let rate = rows_a_second(started.elapsed());
        self.execute("pragma wal_checkpoint(restart)")?;
        Ok(rate)
    }

    fn build_index(&mut self) -> Fallible<f64> {
        let started = Instant::now();
        self.execute("create index by_joined on users (joined)")?;
        Ok(rows_a_second(started.elapsed()))
    }

    fn rate(&mut self, call: Call, _: usize, lasts: Duration) -> Fallible<f64> {
        let select = |rest: &str| self.prepare(&format!("select * from users where {rest}"));
        let (get, unique, scan) = (
            select("id = ?")?,
            select("email = ?")?,
            select(&format!("id >= ? order by id limit {SCANNED}"))?,
        );
        let range = select(&format!("city = ? order by id limit {PAGE}"))?;
        let query = select(&format!(
            "city = (select city from users where email = ?) order by id limit {PAGE}"
        ))?;
        let (update, insert) = (
            self.prepare("update users set balance = balance + 1 where id = ?")?,
            self.prepare(Self::INSERT)?,
        );
        let (started, before, mut random) = (Instant::now(), self.1.calls, Random::new());
        while started.elapsed() < lasts {
            let (call, id) = random.draw(call);
            let rows = match call {
                Call::Get | Call::SnapshotGet => get.users(&[id], &[]),
                Call::Unique => unique.users(&[], &[&email(id)]),
                Call::Range => range.users(&[], &[&city(id)]),
                Call::Query => query.users(&[], &[&email(id)]),
                Call::Scan => scan.users(&[id], &[]),
                Call::Update => update.users(&[id], &[]),
                Call::Insert => insert.insert(user(id)),
                Call::Move | Call::Hot | Call::Mix => unreachable!(),
            };
            self.1.count(call, id, &rows?)?;
        }
        let rate = (self.1.calls - before) as f64 / started.elapsed().as_secs_f64();
        let totals = self
            .prepare("select count(*), sum(balance) from users")?
            .run(&[], &[], |row| (row.number(0), row.number(1)))?;
        self.1.check("SQLite", totals[0])?;
        Ok(rate)
    }
}
