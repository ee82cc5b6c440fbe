//! SQLite's side. It has one writer at a time, so one connection stands for any number of clients.

#[path = "../sqlite/binding.rs"]
mod binding;

use std::time::{Duration, Instant};

use binding::{Connection, Statement};

use crate::application::{PAGE, User};
use crate::workload::*;

fn user_of(row: &Statement) -> (u64, User) {
    let user = User {
        id: row.number(0),
        email: row.text(1),
        city: row.text(2),
        name: row.text(3),
        balance: row.number(4) as i64,
        joined: row.number(5),
    };
    (user.id, user)
}

const INSERT: &str = "insert into users values (?1, ?3, ?4, ?5, 0, ?2)";

fn insert(statement: &Statement, user: User) -> Vec<(u64, User)> {
    statement.run(&[user.id, user.joined], &[&user.email, &user.city, &user.name], user_of)
}

#[derive(Default)]
pub(crate) struct Sqlite(Option<Connection>, Tally);

impl Peer for Sqlite {
    fn load(&mut self) -> Fallible<f64> {
        self.0 = None;
        let _ = std::fs::remove_file("users.sqlite");
        let db = self.0.insert(Connection::open("users.sqlite", 256 << 10));
        db.execute(&format!(
            "create table users (id integer primary key, {COLUMNS}); create index by_city on users (city)"
        ));
        let (add, started) = (db.prepare(INSERT), Instant::now());
        for first in (0..*ROWS).step_by(BATCH as usize) {
            db.execute("begin");
            for id in first..first + BATCH {
                insert(&add, user(id));
            }
            db.execute("commit");
        }
        let rate = rows_a_second(started.elapsed());
        db.execute("pragma wal_checkpoint(restart)");
        Ok(rate)
    }

    fn build_index(&mut self) -> Fallible<f64> {
        let (db, started) = (self.0.as_ref().ok_or("it is not loaded")?, Instant::now());
        db.execute("create index by_joined on users (joined)");
        Ok(rows_a_second(started.elapsed()))
    }

    fn rate(&mut self, call: Call, _: usize, lasts: Duration) -> Fallible<f64> {
        let db = self.0.as_ref().ok_or("it is not loaded")?;
        let select = |rest: &str| db.prepare(&format!("select * from users where {rest}"));
        let (get, unique) = (select("id = ?"), select("email = ?"));
        let scan = select(&format!("id >= ? order by id limit {SCANNED}"));
        let range = select(&format!("city = ? order by id limit {PAGE}"));
        let query = select(&format!(
            "city = (select city from users where email = ?) order by id limit {PAGE}"
        ));
        let update = db.prepare("update users set balance = balance + 1 where id = ?");
        let add = db.prepare(INSERT);
        let (started, before, mut random) = (Instant::now(), self.1.calls, Random::new());
        while started.elapsed() < lasts {
            let (call, id) = random.draw(call);
            let rows = match call {
                Call::Get | Call::SnapshotGet => get.run(&[id], &[], user_of),
                Call::Unique => unique.run(&[], &[&email(id)], user_of),
                Call::Range => range.run(&[], &[&city(id)], user_of),
                Call::Query => query.run(&[], &[&email(id)], user_of),
                Call::Scan => scan.run(&[id], &[], user_of),
                Call::Update => update.run(&[id], &[], user_of),
                Call::Insert => insert(&add, user(id)),
                Call::Move | Call::Hot | Call::Mix => unreachable!(),
            };
            self.1.count(call, id, &rows)?;
        }
        let rate = (self.1.calls - before) as f64 / started.elapsed().as_secs_f64();
        let totals = db
            .prepare("select count(*), sum(balance) from users")
            .run(&[], &[], |row| (row.number(0), row.number(1)));
        self.1.check("SQLite", totals[0])?;
        Ok(rate)
    }
}
