//! The workload on SQLite, with prepared statements. It reads and writes what the thunks do.

#[path = "../sqlite/binding.rs"]
mod binding;

use binding::{Connection, Statement};

use crate::Fallible;
use crate::application::User;
use crate::meter::mark;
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

pub(crate) fn sqlite() -> Fallible {
    let db = Connection::open("users.sqlite", 256 << 10);
    let (prepare, execute) = (|text: &str| db.prepare(text), |all: &str| db.execute(all));
    execute(&format!("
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
                Call::Get => check(call, id, get.run(&[id], &[], user_of))?,
                Call::Unique => check(call, id, unique.run(&[], &[&email(id)], user_of))?,
                Call::Range => check(call, id, range.run(&[], &[&city(id)], user_of))?,
                Call::Scan => check(call, id, scan.run(&[id], &[], user_of))?,
                Call::Load => (id..id + BATCH).map(user).for_each(add),
                Call::Transfer => {
                    change(id, -1);
                    change(payee(id), 1)
                }
                Call::Update => update.write(&[id, get.run(&[id], &[], user_of)[0].1.balance as u64 + 1], &[]),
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
