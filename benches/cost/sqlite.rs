//! The workload on SQLite, with prepared statements. It reads and writes what the thunks do.
#![allow(unsafe_code)]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::null_mut;

use crate::Fallible;
use crate::application::User;
use crate::meter::mark;
use crate::workload::*;

type Handle = *mut c_void;
#[link(name = "sqlite3")]
unsafe extern "C" {
    fn sqlite3_open_v2(path: *const c_char, db: *mut Handle, flags: c_int, vfs: *const c_char) -> c_int;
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
}

struct Statement(Handle);
impl Statement {
    /// Binds the numbers and then the texts, and reads each row of the result.
    fn run<T>(&self, numbers: &[u64], texts: &[&str], read: impl Fn(&Self) -> T) -> Vec<T> {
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
            assert_eq!(sqlite3_reset(self.0), 0);
        }
        rows
    }
    fn write(&self, numbers: &[u64], texts: &[&str]) {
        self.run(numbers, texts, |_| ());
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
    fn user(&self) -> (u64, User) {
        let id = self.number(0);
        (
            id,
            User {
                id,
                email: self.text(1),
                city: self.text(2),
                name: self.text(3),
                balance: self.number(4) as i64,
                joined: self.number(5),
            },
        )
    }
}

pub(crate) fn sqlite() -> Fallible {
    const CREATE_FOR_ONE_THREAD: c_int = 0x8006;
    let mut db = null_mut();
    assert_eq!(
        unsafe {
            sqlite3_open_v2(
                c"users.sqlite".as_ptr(),
                &mut db,
                CREATE_FOR_ONE_THREAD,
                std::ptr::null(),
            )
        },
        0
    );
    let prepare = |text: &str| {
        let (text, mut statement) = (CString::new(text).expect("it has no zero"), Statement(null_mut()));
        assert_eq!(
            unsafe { sqlite3_prepare_v2(db, text.as_ptr(), -1, &mut statement.0, null_mut()) },
            0,
            "{text:?}"
        );
        statement
    };
    let execute = |all: &str| all.split(';').for_each(|text| prepare(text).write(&[], &[]));
    execute(&format!("pragma journal_mode = wal; pragma synchronous = full; pragma cache_size = -262144;
        create table users (id integer primary key, email text not null unique, city text not null, name text not null, balance bigint not null, joined bigint not null);
        create index by_city on users (city); create table accounts (id integer primary key, held bigint not null);
        with recursive ids (id) as (select 0 union all select id + 1 from ids limit {}) insert into accounts select id, 1000 from ids", rows()));
    let [get, unique, range, scan] = [
        "id = ?",
        "email = ?",
        &format!("city = ? order by id limit {PAGE}"),
        &format!("id >= ? order by id limit {BATCH}"),
    ]
    .map(|rest| prepare(&format!("select * from users where {rest}")));
    let [begin, commit, insert, update, held, hold] = [
        "begin",
        "commit",
        "insert into users values (?1, ?3, ?4, ?5, 0, ?2)",
        "update users set balance = ?2 where id = ?1",
        "select held from accounts where id = ?",
        "update accounts set held = ?2 where id = ?1",
    ]
    .map(prepare);
    let add = |user: User| insert.write(&[user.id, user.joined], &[&user.email, &user.city, &user.name]);
    let change = |id, by| {
        hold.write(
            &[id, held.run(&[id], &[], |row| row.number(0))[0].wrapping_add_signed(by)],
            &[],
        )
    };
    for Figure(name, call, clients, calls, each) in [LOAD]
        .into_iter()
        .chain(FIGURES.into_iter().filter(|figure| is_wanted(figure.0)))
    {
        let is_write = call >= Call::Load;
        mark("sqlite", "begin");
        for number in 0..calls * *SCALE {
            let id = subject(call, number);
            if is_write && number % clients == 0 {
                begin.write(&[], &[]);
            }
            match call {
                Call::Get => check(call, id, get.run(&[id], &[], Statement::user))?,
                Call::Unique => check(call, id, unique.run(&[], &[&email(id)], Statement::user))?,
                Call::Range => check(call, id, range.run(&[], &[&city(id)], Statement::user))?,
                Call::Scan => check(call, id, scan.run(&[id], &[], Statement::user))?,
                Call::Load => (id..id + BATCH).map(user).for_each(add),
                Call::Transfer => {
                    change(id, -1);
                    change(payee(id), 1)
                }
                Call::Update => update.write(&[id, get.run(&[id], &[], Statement::user)[0].1.balance as u64 + 1], &[]),
                Call::Insert => add(user(id)),
                Call::Order => unreachable!("SQLite has no orders"),
            }
            if is_write && (number + 1) % clients == 0 {
                commit.write(&[], &[]);
            }
        }
        if is_write {
            execute("pragma wal_checkpoint(restart)");
        }
        mark("sqlite", &format!("{name} {} -", calls * *SCALE * each));
    }
    mark("sqlite", "begin");
    execute("create index by_joined on users (joined); pragma wal_checkpoint(restart)");
    mark("sqlite", &format!("index {} -", totals().0));
    let found = prepare("select count(*), sum(balance) from users").run(&[], &[], |row| (row.number(0), row.number(1)));
    ensure!(found == [totals()], "SQLite has (rows, sum of balances) {found:?}");
    Ok(())
}
