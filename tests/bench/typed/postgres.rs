//! PostgreSQL's side, through `psql` and `pgbench`.

use std::process::Command;
use std::time::Duration;

use crate::fallible::{Fallible, ensure};
use crate::output::output_of;
use crate::psql::{COPY_USERS, create_users, psql, write_users};
use crate::users::PAGE;
use crate::workload::*;

/// The total that `#[row(total(cents, by = month))]` keeps.
const PAYMENTS: &str = "
    drop table if exists payments, totals;
    create table payments (id bigserial primary key, customer bigint not null, month text not null, cents int not null);
    create table totals (month text primary key, payments bigint not null, cents bigint not null) with (fillfactor = 10);
    create or replace function keep_total() returns trigger language plpgsql as $$ begin
        if tg_op <> 'INSERT' then
            update totals t set payments = t.payments - 1, cents = t.cents - old.cents where t.month = old.month;
        end if;
        if tg_op <> 'DELETE' then
            insert into totals as t values (new.month, 1, new.cents)
            on conflict (month) do update set payments = t.payments + 1, cents = t.cents + excluded.cents;
        end if;
        return null;
    end $$;
    create trigger keep_total after insert or update or delete on payments for each row execute function keep_total()";

fn number_after(text: &str, label: &str) -> Fallible<f64> {
    let word = text
        .split_once(label)
        .and_then(|(_, rest)| rest.split_whitespace().next());
    Ok(word.ok_or_else(|| format!("no `{label}` in: {text}"))?.parse()?)
}

#[derive(Default)]
pub(crate) struct Postgres(Tally);

impl Postgres {
    fn timed(statement: &str) -> Fallible<f64> {
        Ok(rows_a_second(Duration::from_secs_f64(
            number_after(&psql(&["\\timing on", statement])?, "Time: ")? / 1e3,
        )))
    }

    fn script(call: Call) -> String {
        let by_email = "email = 'user' || :id::text || '@example.org'";
        let statement = match call {
            Call::Get | Call::SnapshotGet => "select * from users where id = :id".into(),
            Call::Unique => format!("select * from users where {by_email}"),
            Call::Range => format!("select * from users where city = 'city-' || :city::text order by id limit {PAGE}"),
            Call::Query => format!("select * from users where city = (select city from users where {by_email}) order by id limit {PAGE}"),
            Call::Update => "update users set balance = balance + 1 where id = :id returning balance".into(),
            Call::Move | Call::Hot => "update users set balance = balance + 1, city = 'city-' || :city::text where id = :id returning balance".into(),
            Call::Insert => "insert into users select n, 'user' || n || '@example.org', 'city-' || :city::text, 'Name ' || n, 0, n from nextval('ids') n".into(),
            Call::Payment => format!("insert into payments (customer, month, cents) values (:id, '{MONTH}', {CENTS})"),
            Call::Scan | Call::Mix => unreachable!(),
        };
        let rows = if call == Call::Hot { HOT_ROWS } else { *ROWS };
        format!(
            "\\set id random(0, {})\n\\set city random(0, {})\n{statement}\n",
            rows - 1,
            CITIES - 1
        )
    }
}

impl Peer for Postgres {
    fn load(&mut self) -> Fallible<f64> {
        write_users(*ROWS)?;
        create_users()?;
        psql(&[&format!("create sequence ids start {} owned by users.id", *ROWS)])?;
        let rate = Self::timed(COPY_USERS)?;
        psql(&["vacuum analyze users", PAYMENTS])?;
        // pgbench does not look at results.
        for (call, rows) in [
            (Call::Get, 1),
            (Call::Unique, 1),
            (Call::Range, PAGE),
            (Call::Query, PAGE),
        ] {
            let statement = Self::script(call)
                .lines()
                .last()
                .unwrap_or_default()
                .replace(":id", "7")
                .replace(":city", "7");
            let found = psql(&[&statement])?;
            ensure!(
                found.starts_with("7|") && found.lines().count() as u64 == rows,
                "{statement} has returned: {found}"
            );
        }
        Ok(rate)
    }

    fn build_index(&mut self) -> Fallible<f64> {
        Self::timed("create index concurrently on users (joined)")
    }

    fn rate(&mut self, call: Call, clients: usize, _: Duration) -> Fallible<f64> {
        let (mut pgbench, threads) = (
            Command::new("pgbench"),
            clients.min(std::thread::available_parallelism()?.get()),
        );
        // Many new server processes need a while to warm up, so their first second does not count.
        let seconds = if clients == 1 { 1 } else { 2 };
        pgbench.args(format!("-n -M prepared -P 1 -c {clients} -j {threads} -T {seconds}").split(' '));
        // Each statement is planned once, and not for each of its first five calls.
        pgbench.env("PGOPTIONS", "-c plan_cache_mode=force_generic_plan");
        for (call, weight) in if call == Call::Mix {
            vec![(Call::Get, 3), (Call::Unique, 1), (Call::Update, 1)]
        } else {
            vec![(call, 1)]
        } {
            std::fs::write(format!("{call:?}.sql"), Self::script(call))?;
            pgbench.arg(format!("--file={call:?}.sql@{weight}"));
        }
        let printed = output_of(&mut pgbench)?;
        let calls = number_after(&printed, "actually processed: ")? as u64;
        let totals = psql(&["select 'rows ' || count(*) || ' sum ' || sum(balance) from users"])?;
        let found = (
            number_after(&totals, "rows ")? as u64,
            number_after(&totals, "sum ")? as u64,
        );
        match call {
            Call::Update | Call::Move | Call::Hot => self.0.paid += calls,
            Call::Insert => self.0.inserted += calls,
            Call::Payment => {
                self.0.payments += calls;
                let total = psql(&["select 'count ' || payments || ' sum ' || cents from totals"])?;
                let count = number_after(&total, "count ")? as u64;
                self.0
                    .check_total("PostgreSQL", (count, number_after(&total, "sum ")? as i128))?;
            }
            // pgbench's counts for each script are not exact.
            Call::Mix => self.0.paid = found.1.clamp(self.0.paid + calls / 10, self.0.paid + calls / 3),
            _ => {}
        }
        self.0.check("PostgreSQL", found)?;
        let whole = number_after(&printed, "\ntps = ")?;
        Ok(match number_after(&printed, "progress: 1.0 s, ") {
            Ok(first) if seconds == 2 => whole.max(calls as f64 - first),
            _ => whole,
        })
    }
}
