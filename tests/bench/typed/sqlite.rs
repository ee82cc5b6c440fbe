//! SQLite's side. It has one writer at a time, so one connection stands for any number of clients.

use std::time::{Duration, Instant};

use crate::binding::Connection;
use crate::fallible::Fallible;
use crate::users::{PAGE, city, email, user};
use crate::users_in_sql::{self, NEXT_INDEX, Statements, user_of};
use crate::workload::*;

#[derive(Default)]
pub(crate) struct Sqlite(Option<Connection>, Tally);

impl Peer for Sqlite {
    fn load(&mut self) -> Fallible<f64> {
        self.0 = None;
        let _ = std::fs::remove_file("users.sqlite");
        let db = self.0.insert(users_in_sql::create());
        let users = Statements::prepare(db, SCANNED);
        let started = Instant::now();
        for first in (0..*ROWS).step_by(BATCH as usize) {
            db.execute("begin");
            for id in first..first + BATCH {
                users.insert(user(id));
            }
            db.execute("commit");
        }
        let rate = rows_a_second(started.elapsed());
        db.execute("pragma wal_checkpoint(restart)");
        Ok(rate)
    }

    fn build_index(&mut self) -> Fallible<f64> {
        let (db, started) = (self.0.as_ref().ok_or("it is not loaded")?, Instant::now());
        db.execute(NEXT_INDEX);
        Ok(rows_a_second(started.elapsed()))
    }

    fn rate(&mut self, call: Call, _: usize, lasts: Duration) -> Fallible<f64> {
        let db = self.0.as_ref().ok_or("it is not loaded")?;
        let users = Statements::prepare(db, SCANNED);
        let query = db.prepare(&format!(
            "select * from users where city = (select city from users where email = ?) order by id limit {PAGE}"
        ));
        let update = db.prepare("update users set balance = balance + 1 where id = ?");
        let (started, before, mut random) = (Instant::now(), self.1.calls, Random::new());
        while started.elapsed() < lasts {
            let (call, id) = random.draw(call);
            let rows = match call {
                Call::Get | Call::SnapshotGet => users.get.run(&[id], &[], user_of),
                Call::Unique => users.unique.run(&[], &[&email(id)], user_of),
                Call::Range => users.range.run(&[], &[&city(id)], user_of),
                Call::Query => query.run(&[], &[&email(id)], user_of),
                Call::Scan => users.scan.run(&[id], &[], user_of),
                Call::Update => update.run(&[id], &[], user_of),
                Call::Insert => {
                    users.insert(user(id));
                    Vec::new()
                }
                Call::Move | Call::Hot | Call::Mix | Call::Payment => unreachable!(),
            };
            self.1.count(call, id, &rows)?;
        }
        let rate = (self.1.calls - before) as f64 / started.elapsed().as_secs_f64();
        self.1.check("SQLite", users_in_sql::totals(db))?;
        Ok(rate)
    }
}
