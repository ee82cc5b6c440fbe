//! Applies a remedy for a table, over rows in memory or in a real database.

use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll_core::codec::without_annex;
use plimsoll_core::table::range_of;
use serde_json::{Value as Json, json};
use tempfile::TempDir;

use super::Outcome::{self, Refuses, Works};
use super::Source::{Error, Manual};
use super::{INDEX, Program, Remedy, State, Write};
use crate::stepped::Stepped;

const MANUAL: &str = include_str!("../../../docs/guide/tables.md");

/// Where programs are deployed.
enum Site {
    Memory(Stepped),
    /// A real database with so many groups.
    Disk(TempDir, u32),
}

fn builder(directory: &TempDir, groups: u32) -> plimsoll::runtime::Builder {
    Plimsoll::builder()
        .folder(directory.path())
        .groups(groups)
        .thunk::<Write>()
        .deadline(Duration::from_secs(120))
}

/// The rows of a table.
fn rows_of<'a>(rows: &'a Stepped, table: &str) -> Vec<(&'a Key, &'a Value)> {
    rows.rows
        .iter()
        .filter(|(key, _)| range_of(table).contains(key))
        .collect()
}

impl Site {
    async fn holding(mut rows: Stepped, groups: Option<u32>) -> Self {
        rows.level = plimsoll_core::thunk::Level::CURRENT.number();
        let Some(groups) = groups else {
            return Self::Memory(rows);
        };
        let directory = tempfile::tempdir().unwrap();
        let database = builder(&directory, groups).open().await.unwrap();
        rows.load_into(&database).await;
        database.shutdown().await;
        Self::Disk(directory, groups)
    }

    /// Returns the first row as the program reads it once its table is ready.
    async fn deploy(&mut self, program: &Program) -> Result<Json, String> {
        self.run(program).await?;
        let all = self.contents().await;
        let rows = rows_of(&all, "t");
        let first = (program.read)(rows[0].0, rows[0].1);
        if program.write.is_some() {
            let entries = rows_of(&all, INDEX.name()).into_iter();
            let keys = entries.map(|(key, _)| INDEX.decode_key(key).unwrap());
            return Ok(json!([first, Vec::from_iter(keys)]));
        }
        if !program.is_registered {
            return Ok(first);
        }
        let state = all.state(&program.table);
        // A migration fills the table of its own name.
        let indexes = state.indexes.iter().map(|index| &index.name);
        for filled in indexes.chain(state.migrations.iter().map(|migration| &migration.name)) {
            assert_eq!(rows_of(&all, filled).len(), rows.len(), "{filled}");
        }
        Ok(first)
    }

    async fn run(&mut self, program: &Program) -> Result<(), String> {
        let table = program.is_registered.then_some(&program.table);
        match self {
            Self::Memory(rows) => {
                table.map_or(Ok(()), |table| rows.deploy(table))?;
                program.write.as_ref().map_or(Ok(()), |write| rows.call(write))
            }
            Self::Disk(directory, groups) => {
                let mut builder = builder(directory, *groups);
                if let Some(table) = table {
                    builder = builder.table(table.clone());
                }
                let database = builder.open().await.map_err(|error| error.to_string())?;
                let done = async {
                    if table.is_some() {
                        database.table_ready("t").await?;
                    }
                    if let Some(write) = &program.write {
                        database.submit(write).await?;
                    }
                    Ok::<_, Box<dyn std::error::Error>>(())
                };
                let done = done.await.map_err(|error| error.to_string());
                database.shutdown().await;
                done
            }
        }
    }

    async fn contents(&self) -> Stepped {
        match self {
            Self::Memory(rows) => rows.clone(),
            Self::Disk(directory, groups) => {
                let (database, mut all) = (builder(directory, *groups).open().await.unwrap(), Stepped::at(5));
                all.rows
                    .extend(database.scan(KeyRange::from(Key::default()), 99).await.unwrap());
                database.shutdown().await;
                all
            }
        }
    }
}

/// Applies a remedy in one of its states, and returns what was not as expected.
pub(super) async fn apply(
    Remedy(source, remedy, states): &Remedy,
    position: usize,
    groups: Option<u32>,
) -> Vec<String> {
    let (State(before, previous), outcome) = &states[position];
    let mut site = Site::holding(before.clone(), groups).await;
    let mut wrong = Vec::new();
    let mut check = |found: Result<Json, String>, outcome: &Outcome| match (&found, outcome) {
        (Ok(row), Works(wanted)) if row == wanted => {}
        (Err(why), Refuses(words)) if why.contains(words) => {}
        _ => wrong.push(format!("{found:?} instead of {outcome:?}")),
    };
    match source {
        Error(faulty, words) if position == 0 => check(site.deploy(faulty).await, &Refuses(words)),
        Error(..) => {}
        Manual(words) => assert!(
            Vec::from_iter(MANUAL.split_whitespace()).join(" ").contains(words),
            "{words}"
        ),
    }
    let found = site.deploy(remedy).await;
    if found.is_err() {
        let after = site.contents().await;
        for (key, row) in before.rows.iter().filter(|(key, _)| !key.as_bytes().starts_with(b"~")) {
            assert_eq!(
                without_annex(after.rows[key].as_bytes()),
                without_annex(row.as_bytes()),
                "{key}"
            );
        }
        let (key, row) = rows_of(before, "t")[0];
        check(site.deploy(previous).await, &Works((previous.read)(key, row)));
    }
    check(found, outcome);
    wrong
}
