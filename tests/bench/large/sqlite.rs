//! The workload on SQLite, with a thread and a connection for each reader, and always one writer.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use crate::binding::{Connection, Statement};
use crate::workload::{BATCH, Call, ROWS, Step, document, draw, owner};

/// A connection, and the statements that it has prepared.
pub(crate) struct Sqlite(Connection, BTreeMap<&'static str, Statement>);

impl Sqlite {
    pub(crate) fn open(folder: &str) -> Self {
        let db = Connection::open(&format!("{folder}/db"), 1_000);
        db.execute(
            "create table if not exists documents (id integer primary key, owner, edits, text);
            create index if not exists by_owner on documents (owner)",
        );
        Self(db, BTreeMap::new())
    }

    /// Binds the numbers, and then the text unless it is empty. Returns the number of rows.
    fn run(&mut self, sql: &'static str, numbers: &[u64], text: &str) -> usize {
        let statement = self.1.entry(sql).or_insert_with(|| self.0.prepare(sql));
        let text = Some(text).filter(|text| !text.is_empty());
        statement.run(numbers, text.as_slice(), |row| row.fetch_text(3)).len()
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
