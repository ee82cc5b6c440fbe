//! The workload on SQLite, with prepared statements. It reads and writes what the thunks do.

use crate::fallible::{Fallible, ensure};
use crate::meter::mark;
use crate::users::{city, email, user};
use crate::users_in_sql::{self, NEXT_INDEX, Statements, user_of};
use crate::workload::*;

pub(crate) fn sqlite() -> Fallible {
    let db = users_in_sql::create();
    db.execute(&format!("
        create table accounts (id integer primary key, held bigint not null);
        with recursive ids (id) as (select 0 union all select id + 1 from ids limit {}) insert into accounts select id, 1000 from ids", rows()));
    let users = Statements::prepare(&db, BATCH);
    let [begin, commit, update, held, hold] = [
        "begin",
        "commit",
        "update users set balance = ?2 where id = ?1",
        "select held from accounts where id = ?",
        "update accounts set held = ?2 where id = ?1",
    ]
    .map(|text| db.prepare(text));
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
                Call::Get => check(call, id, users.get.run(&[id], &[], user_of))?,
                Call::Unique => check(call, id, users.unique.run(&[], &[&email(id)], user_of))?,
                Call::Range => check(call, id, users.range.run(&[], &[&city(id)], user_of))?,
                Call::Scan => check(call, id, users.scan.run(&[id], &[], user_of))?,
                Call::Load => (id..id + BATCH).for_each(|id| users.insert(user(id))),
                Call::Transfer => {
                    change(id, -1);
                    change(payee(id), 1)
                }
                Call::Update => update.write(&[id, users.get.run(&[id], &[], user_of)[0].1.balance as u64 + 1], &[]),
                Call::Insert => users.insert(user(id)),
                Call::Order => unreachable!("SQLite has no orders"),
            }
            if is_write && (number + 1) % clients == 0 {
                commit.write(&[], &[]);
            }
        }
        if is_write {
            db.execute("pragma wal_checkpoint(restart)");
        }
        mark("sqlite", &format!("{name} {} -", calls * *SCALE * each));
    }
    mark("sqlite", "begin");
    db.execute(NEXT_INDEX);
    db.execute("pragma wal_checkpoint(restart)");
    mark("sqlite", &format!("index {} -", totals().0));
    let found = users_in_sql::totals(&db);
    ensure!(found == totals(), "SQLite has (rows, sum of balances) {found:?}");
    Ok(())
}
