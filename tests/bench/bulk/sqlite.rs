//! SQLite's side, with prepared statements.

use std::fs::{self, File};
use std::hint::black_box;
use std::path::Path;

use crate::binding::{Connection, Statement};
use crate::fallible::{Fallible, ensure};
use crate::files::{copy, remove};
use crate::users::{city, user};
use crate::users_in_sql::{self, Statements, user_of};
use crate::workload::{BATCH, CITIZENS, Figure, Peer, READS, ROWS, SUMMED, read_cities, sums};

/// Large enough for all rows, like ours.
const CACHE_KIB: u64 = 1 << 20;

#[derive(Default)]
pub(crate) struct Sqlite(Option<Connection>);

/// Decodes a row as a program would, and keeps nothing.
fn decode(row: &Statement) {
    black_box(user_of(row));
}

impl Peer for Sqlite {
    fn servers(&self) -> Vec<u32> {
        Vec::new()
    }

    fn prepare(&mut self, figure: Figure) -> Fallible {
        self.0 = None;
        if figure == Figure::Load {
            drop(users_in_sql::create());
        } else {
            if !Path::new("loaded.sqlite").exists() {
                fs::rename("users.sqlite", "loaded.sqlite")?;
            }
            copy("loaded.sqlite".as_ref(), "users.sqlite".as_ref())?;
        }
        self.0 = Some(Connection::open("users.sqlite", CACHE_KIB));
        if READS.contains(&figure) {
            remove("copy.sqlite");
            self.run(figure)?;
        }
        remove("copy.sqlite");
        Ok(())
    }

    fn run(&mut self, figure: Figure) -> Fallible<Option<f64>> {
        let db = self.0.as_ref().ok_or("it is not prepared")?;
        match figure {
            Figure::Load => {
                let users = Statements::prepare(db, 0);
                for first in (0..*ROWS).step_by(BATCH as usize) {
                    db.execute("begin");
                    (first..first + BATCH).for_each(|id| users.insert(user(id)));
                    db.execute("commit");
                }
            }
            Figure::Scan => {
                let rows = db.prepare("select * from users").run(&[], &[], decode).len();
                ensure!(rows as u64 == *ROWS, "SQLite has {rows} rows");
            }
            Figure::Sum => {
                let sum = db.prepare("select sum(joined) from users where id >= ? and id < ?");
                sums().for_each(|first| sum.write(&[first, first + SUMMED], &[]));
            }
            Figure::ByIndex => {
                let page = db.prepare(&format!(
                    "select * from users where city = ? order by id limit {CITIZENS}"
                ));
                for name in read_cities().map(city) {
                    let rows = page.run(&[], &[&name], decode).len();
                    ensure!(rows as u64 == CITIZENS, "SQLite has {rows} rows in {name}");
                }
            }
            Figure::Backup | Figure::Restore => {
                db.execute("vacuum into 'copy.sqlite'");
                File::open("copy.sqlite")?.sync_all()?;
            }
            Figure::Update100 | Figure::Update5000 => {
                let update = db.prepare("update users set balance = balance + 1 where id >= ? and id < ?");
                for (first, count) in figure.updates() {
                    update.write(&[first, first + count], &[]);
                }
            }
            _ => db.execute(&figure.statement("")?),
        }
        Ok(None)
    }
}
