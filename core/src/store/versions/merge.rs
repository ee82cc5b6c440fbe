//! Merges runs into one, piece by piece.

use std::sync::Arc;

use super::super::StoreError;
use super::super::runs::{ALL, Probe, Reading, Row, RowCopy, Rows, Run, RunWriter, compare_keys};
use super::erasure::Erasure;
use crate::time::{Hlc, Timestamp};

/// A merge of runs that follow each other into one run.
#[derive(Debug)]
pub(super) struct Merge {
    /// The numbers of the runs.
    inputs: Vec<u64>,
    rows: Rows,
    output: Output,
}

/// The merged run.
#[derive(Debug)]
struct Output {
    writer: RunWriter,
    /// Whether there is no older run, so that a deletion has nothing to hide.
    is_oldest: bool,
    /// The newest row so far of its key at or below the oldest snapshot. It is written unless a
    /// newer row covers it.
    base: RowCopy,
    /// The erasures whose rows no snapshot needs.
    erasures: Vec<Erasure>,
    /// The newer and the older runs, if rows are looked up there to find more garbage.
    others: Option<(Probe, Probe)>,
}

impl Merge {
    pub(super) fn new(
        runs: &[Arc<Run>],
        is_oldest: bool,
        erasures: &[Erasure],
        writer: RunWriter,
    ) -> Result<Self, StoreError> {
        let due = erasures.iter().filter(|erasure| erasure.clean_from.is_some());
        Ok(Self {
            inputs: runs.iter().map(|run| run.entry().number).collect(),
            rows: Rows::new(runs, &ALL, Reading::Streamed)?,
            output: Output {
                writer,
                is_oldest,
                base: RowCopy::default(),
                erasures: due.cloned().collect(),
                others: None,
            },
        })
    }

    /// Also leaves out rows that one of the `newer` runs covers, and deletions of keys that none of
    /// the `older` ones has. That costs a look-up for each key.
    pub(super) fn sweeping(mut self, newer: &[Arc<Run>], older: &[Arc<Run>]) -> Self {
        self.output.others = Some((Probe::new(newer), Probe::new(older)));
        self
    }

    /// Whether it merges the run of this number.
    pub(super) fn has(&self, number: u64) -> bool {
        self.inputs.contains(&number)
    }

    /// Whether the merged run has this number.
    pub(super) fn writes(&self, number: u64) -> bool {
        self.output.writer.number() == number
    }

    /// Processes about `bytes_max` bytes of rows, and leaves out covered ones. Returns whether all
    /// rows are done. `oldest` is the oldest snapshot that may be read, which never goes back. Rows
    /// that are covered there are left out.
    pub(super) fn advance(&mut self, oldest: Hlc, bytes_max: u64) -> Result<bool, StoreError> {
        let mut bytes = 0;
        while bytes < bytes_max {
            let Some(row) = self.rows.peek() else {
                self.output.write_base(oldest)?;
                return Ok(true);
            };
            bytes += row.bytes();
            self.output.add(row, oldest)?;
            self.rows.advance()?;
        }
        Ok(false)
    }

    /// Returns the writer of the merged run, once all rows are processed.
    pub(super) fn finish(self) -> RunWriter {
        self.output.writer
    }
}

impl Output {
    fn add(&mut self, row: Row<'_>, oldest: Hlc) -> Result<(), StoreError> {
        if self.erasures.iter().any(|erasure| erasure.hides(row.key(), row.at())) {
            return Ok(());
        }
        if row.at().hlc > oldest {
            self.write_base(oldest)?;
            return self.writer.add_row(row);
        }
        if self
            .base
            .row()
            .is_some_and(|base| compare_keys(base.key(), row.key()).is_ne())
        {
            self.write_base(oldest)?;
        }
        self.base.set(row);
        Ok(())
    }

    fn write_base(&mut self, oldest: Hlc) -> Result<(), StoreError> {
        let Some(row) = self.base.row() else { return Ok(()) };
        let (key, at, is_value) = (row.key(), Timestamp::last_at(oldest), row.value().is_some());
        let is_needed = match &mut self.others {
            None => is_value || !self.is_oldest,
            Some((newer, older)) => newer.find(key, at)?.is_none() && (is_value || older.find(key, at)?.is_some()),
        };
        if is_needed {
            self.writer.add_row(row)?;
        }
        self.base.clear();
        Ok(())
    }
}
