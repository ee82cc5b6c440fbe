//! The content that a flush is about to leave, and the files that it writes.

use std::sync::Arc;

use super::super::disk::Disk;
use super::super::runs::{BlockCache, Erased, FileWriter, IndexBytes, Part, Run};
use super::super::{Space, StoreError};
use super::erasure;
use super::geometry::Geometry;
use super::reader::Reader;
use plimsoll_core::time::Hlc;

/// Further files of versions are set aside, since a process can have only so many open.
pub(super) const FILES_OPEN_MAX: usize = 32;

/// The content that a flush is about to leave.
pub(super) struct Writing<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) name: &'a str,
    pub(super) cache: &'a Arc<BlockCache>,
    /// Whether runs were read often since the flush before.
    pub(super) is_read_often: bool,
    pub(super) before: &'a Reader,
    pub(super) next: Reader,
    pub(super) next_number: &'a mut u64,
    pub(super) geometry: Geometry,
    /// How many bytes of rows merges have read, and how many rows they have left out.
    pub(super) merged_bytes: u64,
    pub(super) left_out: u64,
}

impl Writing<'_> {
    /// Begins a plain file whose filter has room for `keys_max` keys.
    pub(super) fn begin_file(&mut self, keys_max: u64) -> Result<FileWriter, StoreError> {
        let number = *self.next_number;
        *self.next_number += 1;
        FileWriter::create(self.disk, self.name, number, keys_max)
    }

    /// Begins a file of versions. While runs are read often, its blocks go into the cache.
    pub(super) fn begin_versions(&mut self, keys_max: u64) -> Result<FileWriter, StoreError> {
        let writer = if self.geometry.pages(self.index_bytes()) {
            self.begin_file(0)?.paged(self.geometry.section_keys)
        } else {
            self.begin_file(keys_max.min(FileWriter::KEYS_MAX))?
        };
        let writer = writer.compressing();
        Ok(if self.is_read_often {
            writer.keep_in(self.cache)
        } else {
            writer
        })
    }

    /// Ends a file. Returns `None` if it has no rows.
    pub(super) fn end_file(&self, writer: FileWriter) -> Result<Option<Part>, StoreError> {
        let file = writer.finish(self.cache)?;
        if let Some(file) = file.as_ref().filter(|_| self.parts().nth(FILES_OPEN_MAX).is_some()) {
            file.set_aside();
        }
        Ok(file.map(Part::from))
    }

    /// Ends a file of outcomes, which is a run by itself.
    pub(super) fn end_outcomes(&self, writer: FileWriter) -> Result<Option<Arc<Run>>, StoreError> {
        let part = self.end_file(writer)?.inspect(|part| part.file.set_aside());
        Ok(Run::new(Vec::from_iter(part), false))
    }

    /// The parts of all runs of versions, each with the position of its run.
    pub(super) fn parts(&self) -> impl Iterator<Item = (usize, &Part)> {
        let runs = self.next.versions.iter().enumerate();
        runs.flat_map(|(position, run)| run.parts().iter().map(move |part| (position, part)))
    }

    pub(super) fn index_bytes(&self) -> IndexBytes {
        self.parts().map(|(_, part)| part.file.index_bytes()).sum()
    }

    pub(super) fn space(&self) -> Option<Space> {
        self.next.space(self.disk, 0)
    }

    /// Lets the merges that begin from now on drop what no snapshot from `oldest` on sees of
    /// deleted ranges. Files that have nothing else are dropped at once, without being read.
    pub(super) fn settle_erasures(&mut self, oldest: Hlc) -> Result<(), StoreError> {
        erasure::settle(
            &mut self.next.erasures,
            &self.next.versions,
            self.cache,
            (oldest, *self.next_number),
        )?;
        let erased = self.erased();
        for run in (0..self.next.versions.len()).rev() {
            let parts = self.next.versions[run].parts();
            if parts.iter().any(|part| erased.covers_part(part)) {
                let (dropped, kept): (Vec<_>, _) = parts.iter().cloned().partition(|part| erased.covers_part(part));
                self.left_out += dropped.iter().map(Part::rows).sum::<u64>();
                self.replace_runs(run..run + 1, vec![kept]);
            }
        }
        Ok(())
    }

    /// The rows that erasures hide from every snapshot.
    pub(super) fn erased(&self) -> Erased {
        erasure::erased_by(self.next.erasures.iter().filter(|erasure| erasure.clean_from.is_some()))
    }
}
