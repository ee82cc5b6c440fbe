//! Notes of what is being evaluated, in a file that outlives the process.
//!
//! A thunk can end the process that evaluates it: it overflows the stack, exits, or takes all
//! memory. It would do so again after each start, and on every replica. So a replica notes in a
//! file what it evaluates. The file is never synced: the operating system keeps what a process has
//! written, even if the process ends.
//!
//! One note for each batch is enough as long as all goes well. After the process has ended in the
//! middle of a batch, each record of that batch gets its own note. A record in which the process
//! has ended twice is not evaluated again. Evaluation stops before it, until a decree
//! [skips](plimsoll_protocol::Change::Skip) it, or an operator vouches for corrected code. While
//! records are noted one by one, no helper evaluates any.
//!
//! Groups share the file. They evaluate in no common order, so each has its own reach in it.
//!
//! The notes also carry the replica's [`Journal`], and write it before they say that results may be
//! reported.
//!
//! If the machine loses power, the last notes are lost as well. So only a note can show that the
//! journal is complete, and a missing one shows nothing. Tests: in this file, and
//! `cli/tests/poison.rs`.

mod file;

use std::sync::Arc;

use super::format::Format;
use super::identity::Identity;
use super::quarantine::{self, Quarantined};
use crate::executor::Journal;
use file::{Life, Note, UnderWay};
use plimsoll_core::handoff::Reach;
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::Level;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_protocol::{Divergence, Recovered};
use plimsoll_store::StoreError;
use plimsoll_store::disk::{Disk, File};

/// The file of the notes.
const NAME: &str = "evaluating";

/// How many records a note names as never evaluated, so that it fits into one page of memory.
/// Further ones count as evaluated, and cannot be skipped.
const EXCEPTIONS_MAX: usize = 256;

/// A record is not evaluated again if the process has ended so often while the record was under
/// way.
const ENDS_MAX: u32 = 2;

/// The notes of one replica.
#[derive(Debug, Default)]
pub struct Notes {
    /// None if nothing outlives the process, or if nothing can be written.
    file: Option<Arc<dyn File>>,
    /// The note that was written last.
    note: Note,
    /// Records up to this bound may be under way before their turn.
    ahead: Hlc,
    /// How far earlier processes may have evaluated.
    before: Reach,
    /// The records in which a simulated process ends.
    doomed: Vec<Timestamp>,
    journal: Journal,
    /// The folder of the journal.
    disk: Option<Arc<dyn Disk>>,
    level: Option<Level>,
    quarantined: Quarantined,
    /// Whether the file of those is outdated, because it could not be written.
    is_quarantine_unsaved: bool,
}

impl Notes {
    /// Opens the notes of the replica on `disk`, with what the last process has left. If the file
    /// cannot be opened or written, nothing is noted, and the log says so.
    pub fn open(disk: &dyn Disk) -> Self {
        let opened = disk.open(NAME).and_then(|file| {
            let found = Note::read(&*file)?;
            Note::reserve(&*file)?;
            Ok((file, found))
        });
        match opened {
            Ok((file, found)) => Self::after(Some(file), found),
            Err(error) => {
                let folder = disk.path();
                tracing::warn!(%folder, %error, "cannot create the crash marker, so a poison transaction will not be detected");
                Self::default()
            }
        }
    }

    /// Opens the notes together with the journal, beside versions that are durable up to `flushed`.
    /// `boot` identifies this boot of the machine, if that is possible. `ceiling` is that of the
    /// log.
    ///
    /// # Errors
    ///
    /// The journal cannot be read.
    pub fn with_journal(
        disk: Arc<dyn Disk>,
        flushed: Hlc,
        boot: Option<u64>,
        ceiling: Hlc,
    ) -> Result<Self, StoreError> {
        let mut notes = Self::open(&*disk);
        notes.journal = Journal::open(Arc::clone(&disk), flushed)?;
        if !notes.note.vouches_for(notes.journal.sound_bytes(), boot) {
            // The ceiling of a new log is zero.
            notes.note.unjournalled_upto = notes.note.unjournalled_upto.max(ceiling);
        }
        let before = std::mem::replace(&mut notes.note.life, Life::Running(boot));
        notes.note.journal_bytes = notes.journal.bytes();
        notes.write(UnderWay::Nothing);
        if !matches!(before, Life::Running(_)) {
            // After a power cut the file must not claim that this process has closed it.
            let _ = notes.file.as_ref().map(|file| file.sync().and_then(|()| disk.sync()));
        }
        notes.level = Identity::format(&*disk).ok().flatten().map(Format::level);
        notes.quarantined = quarantine::load(&*disk)?;
        notes.disk = Some(disk);
        Ok(notes)
    }

    /// [`Notes::unjournalled_upto`] of the replica on `disk`, which is not changed.
    pub(crate) fn unjournalled_on(disk: &dyn Disk, boot: Option<u64>) -> Hlc {
        let is_there = disk.names().is_ok_and(|names| names.iter().any(|name| name == NAME));
        let file = is_there.then(|| disk.open(NAME).ok()).flatten();
        let note = file.and_then(|file| Note::read(&*file).ok());
        let whole = note.filter(|note| note.vouches_for(Journal::sound_bytes_on(disk), boot));
        whole.map_or(Hlc::MAX, |note| note.unjournalled_upto)
    }

    /// The journal. It keeps nothing unless the notes were opened [with it](Notes::with_journal).
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Records up to this bound may have been evaluated although the journal has no result of them:
    /// the machine has restarted, its disk was full or damaged, an earlier release has run, or the
    /// results were dropped after a flush.
    pub fn unjournalled_upto(&self) -> Hlc {
        self.note.unjournalled_upto
    }

    /// Writes the results that were noted in the journal.
    pub(crate) fn write_journal(&mut self) {
        let lost = self.journal.write();
        self.note.journal_bytes = self.journal.bytes();
        if lost > self.note.unjournalled_upto {
            self.note.unjournalled_upto = lost;
            self.write(self.note.under_way);
        }
    }

    /// Lets the journal drop what is flushed. The notes first say how far results are gone, or this
    /// replica would later deny having run those records.
    pub(crate) fn tidy_journal(&mut self, flushed: Hlc) {
        self.note.journal_bytes = self.journal.bytes();
        self.journal.clone().tidy(flushed, &mut |highest, bytes| {
            self.note.unjournalled_upto = self.note.unjournalled_upto.max(highest);
            self.note.journal_bytes = self.note.journal_bytes.saturating_sub(bytes);
            self.write(self.note.under_way);
        });
    }

    /// Gives the records that have crashed earlier processes another attempt.
    pub(super) fn retry_poison(&mut self) {
        for (at, _) in self.note.ends.keys() {
            self.note.careful_upto = self.note.careful_upto.max(at.hlc);
        }
        self.note.ends.values_mut().for_each(|ends| *ends = ENDS_MAX - 1);
        self.write(self.note.under_way);
    }

    /// Above this bound, the journal has the result of every record that this replica has run.
    pub(crate) fn doubtful_upto(&self) -> Hlc {
        self.file.as_ref().map_or(Hlc::MAX, |_| self.note.unjournalled_upto)
    }

    /// Makes the journal durable, because the process evaluates nothing more.
    pub(crate) fn close(&mut self) {
        self.save_quarantine();
        self.write_journal();
        if self.journal.sync() {
            self.note.life = Life::Closed;
            self.write(UnderWay::Nothing);
            let _ = self.file.as_ref().map(|file| file.sync());
        }
    }

    /// The level at which the data directory lets its node run. The cluster has at least that one.
    pub(crate) fn level(&self) -> Level {
        self.level.unwrap_or(Level::OLDEST).or_floor()
    }

    /// Marks the data directory as one that releases below this level must not open.
    pub(crate) fn raise_level(&mut self, level: Level) {
        if let Err(error) = self.try_raise_level(level) {
            tracing::warn!(%error, "cannot record the new level in the data directory; the next start will try again");
        }
    }

    /// The same for a caller that must not go on without it.
    pub(crate) fn try_raise_level(&mut self, level: Level) -> Result<(), StoreError> {
        let Some(disk) = self.disk.as_deref().filter(|_| level > self.level()) else {
            return Ok(());
        };
        tracing::info!(folder = %disk.path(), %level, "every member supports this level, and the cluster uses it");
        Identity::raise_format(disk, Format::of(level))?;
        self.level = Some(level);
        Ok(())
    }

    /// Keeps the replica of a group out of service in later processes too.
    pub(crate) fn quarantine(&mut self, group: GroupId, divergence: Divergence) {
        self.quarantined.insert(group, divergence);
        self.is_quarantine_unsaved = true;
        self.save_quarantine();
    }

    /// Ends that, once the replica's rows are durably replaced or deleted.
    pub(crate) fn lift_quarantine(&mut self, group: GroupId) {
        self.is_quarantine_unsaved |= self.quarantined.remove(&group).is_some();
        self.save_quarantine();
    }

    fn save_quarantine(&mut self) {
        let Some(disk) = self.disk.as_deref().filter(|_| self.is_quarantine_unsaved) else {
            return;
        };
        match quarantine::save(disk, &self.quarantined) {
            Ok(()) => self.is_quarantine_unsaved = false,
            Err(error) => tracing::error!(%error, "cannot record in the data directory which replicas are quarantined"),
        }
    }

    fn after(file: Option<Arc<dyn File>>, mut note: Note) -> Self {
        match std::mem::take(&mut note.under_way) {
            UnderWay::Nothing => {}
            UnderWay::Batch(upto) => note.careful_upto = note.careful_upto.max(upto),
            UnderWay::Record(at) => {
                let ends = note.ends.entry((at, note.group)).or_default();
                *ends = ends.saturating_add(1);
                note.careful_upto = note.careful_upto.max(at.hlc);
            }
        }
        Self {
            file,
            before: note.reached.get(&GroupId::ROOT).cloned().unwrap_or_default(),
            note,
            ..Self::default()
        }
    }

    /// Adds to the content of the log what earlier processes may have evaluated, and what has
    /// ended them.
    pub fn complete(&self, recovered: &mut Recovered) {
        for (group, reach) in &self.note.reached {
            recovered.note_reached(*group, reach.clone());
        }
        recovered.note_quarantined(self.quarantined.clone());
        recovered.note_deadly(self.deadly().collect());
        recovered.note_journalled(self.journal.records());
    }

    /// How far this process and earlier ones may have evaluated, if there are no groups.
    fn reached(&mut self) -> &mut Reach {
        self.note.reached.entry(GroupId::ROOT).or_default()
    }

    /// Whether the records of this time are noted one by one.
    fn is_careful_at(&self, time: Hlc) -> bool {
        time <= self.note.careful_upto
    }

    /// No record above this bound has crashed an earlier process.
    pub(crate) fn suspected_upto(&self) -> Hlc {
        self.deadly().map(|at| at.hlc).fold(self.note.careful_upto, Hlc::max)
    }

    /// The records before which evaluation stops, because they have ended the process repeatedly.
    /// They are ascending.
    pub(crate) fn deadly(&self) -> impl Iterator<Item = Timestamp> {
        let deadly = self.note.ends.iter().filter(|(_, ends)| **ends >= ENDS_MAX);
        deadly.map(|((at, _), _)| *at).filter(|at| !self.journal.has(*at))
    }

    /// Whether a record has ended earlier processes, or has not ended in them, whatever the journal
    /// has got since.
    pub(crate) fn has_stopped_at(&self, at: Timestamp) -> bool {
        let mut ends = self.note.ends.iter();
        ends.any(|((record, _), ends)| *record == at && *ends >= ENDS_MAX)
    }

    /// Whether evaluation stops before a record because of crashes, and not because it was slow
    /// when the process was stopped.
    pub(crate) fn has_crashed_in(&self, at: Timestamp) -> bool {
        self.is_careful_at(at.hlc) && self.has_stopped_at(at)
    }

    /// Forgets the crashes in a record whose thunk need not run any more.
    pub(crate) fn pardon(&mut self, at: Timestamp) {
        self.note.ends.retain(|(record, _), _| *record != at);
    }

    /// Notes a record whose evaluation does not end, so that the next process does not evaluate it
    /// either. `evaluated` is the evaluated bound.
    pub(crate) fn condemn(&mut self, at: Timestamp, evaluated: Hlc) {
        self.tell_ahead(evaluated, Some(at));
        self.note.ends.insert((at, self.note.group), ENDS_MAX);
        self.write(UnderWay::Nothing);
    }

    /// Notes that a record up to this bound is about to be evaluated before its turn.
    pub(crate) fn begin_ahead(&mut self, upto: Hlc) {
        if upto > self.ahead || self.note.under_way == UnderWay::Nothing {
            self.ahead = upto.max(self.ahead);
            self.write(UnderWay::Batch(self.ahead));
        }
    }

    /// Notes that outcomes up to this bound may be reported. The record `under_way`, if there is
    /// one, is still being evaluated.
    pub(crate) fn tell_ahead(&mut self, upto: Hlc, under_way: Option<Timestamp>) {
        // An earlier process may have evaluated it.
        let except = Vec::from_iter(under_way.filter(|record| !self.before.covers(*record)));
        let reach = Reach {
            upto: upto.max(self.reached().upto),
            except,
        };
        if *self.reached() != reach {
            *self.reached() = reach;
            self.write(self.note.under_way);
        }
    }

    /// Notes that a group is about to evaluate a record, among others up to `upto`.
    pub(crate) fn begin_record(&mut self, (at, group): (Timestamp, GroupId), upto: Hlc) {
        self.acquit();
        self.note.group = group;
        if self.is_careful_at(at.hlc) {
            self.write(UnderWay::Record(at));
        } else if !matches!(self.note.under_way, UnderWay::Batch(noted) if noted >= at.hlc) {
            self.write(UnderWay::Batch(upto));
        }
        if self.doomed.contains(&at) {
            self.file = None;
            self.journal.abandon();
        }
    }

    /// Forgets the ends in the record that was under way, as it has not ended this process.
    fn acquit(&mut self) {
        if let UnderWay::Record(at) = self.note.under_way {
            self.note.ends.remove(&(at, self.note.group));
        }
    }

    /// Notes what each of these groups has evaluated and is about to report, while the worker
    /// rests.
    pub(crate) fn end(&mut self, evaluated: Vec<(GroupId, Reach)>) {
        self.acquit();
        let under_way = match evaluated.iter().all(|(_, reach)| reach.upto < self.ahead) {
            true => UnderWay::Batch(self.ahead),
            false => UnderWay::Nothing,
        };
        if self.join(evaluated) || self.note.under_way != under_way {
            self.write(under_way);
        }
    }

    /// The same while the worker is at a record.
    pub(crate) fn reach(&mut self, evaluated: Vec<(GroupId, Reach)>) {
        if self.join(evaluated) {
            self.write(self.note.under_way);
        }
    }

    /// Returns whether the note has changed.
    fn join(&mut self, evaluated: Vec<(GroupId, Reach)>) -> bool {
        self.write_journal();
        let mut is_changed = false;
        for (group, reach) in evaluated {
            self.note.ends.retain(|(at, of), _| *of != group || !reach.covers(*at));
            let reached = self.note.reached.entry(group).or_default();
            let before = (reached.upto, reached.except.len());
            reached.join(&reach);
            is_changed |= before != (reached.upto, reached.except.len());
        }
        self.trim();
        is_changed
    }

    /// Keeps the lowest exceptions. Later records may wait for these, but not the other way round.
    fn trim(&mut self) {
        let all = self.note.reached.values().flat_map(|reached| &reached.except);
        if all.clone().count() > EXCEPTIONS_MAX {
            let beyond = *Vec::from_iter(all.copied()).select_nth_unstable(EXCEPTIONS_MAX).1;
            for reached in self.note.reached.values_mut() {
                reached.except.retain(|record| *record < beyond);
            }
        }
    }

    /// Sets whether a simulated process ends when it begins this record. Then nothing is written.
    pub(crate) fn doom(&mut self, record: Timestamp, is_doomed: bool) {
        self.doomed.retain(|other| *other != record);
        self.doomed.extend(is_doomed.then_some(record));
    }

    /// Lets a simulated process survive a record whose thunk will not run.
    #[inline]
    pub(crate) fn spare_if(&mut self, record: Timestamp, is_harmless: impl FnOnce() -> bool) {
        if self.doomed.contains(&record) && self.file.is_some() && is_harmless() {
            self.doom(record, false);
        }
    }

    /// Whether a [doomed](Notes::doom) record was begun.
    pub(crate) fn has_ended(&self) -> bool {
        !self.doomed.is_empty() && self.file.is_none()
    }

    fn write(&mut self, under_way: UnderWay) {
        self.note.under_way = under_way;
        let Some(file) = &self.file else { return };
        if let Err(error) = self.note.write(&**file) {
            tracing::warn!(%error, "cannot update the crash marker, so a poison transaction will not be detected");
            self.file = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;
    use plimsoll_store::disk::SimulatedDisk;

    fn deadly(notes: &Notes) -> Option<Timestamp> {
        notes.deadly().next()
    }

    /// Evaluates a batch of the records 1 to 9, and ends at the record `deadly`. Returns how many
    /// records were begun.
    fn evaluate(notes: &mut Notes, deadly: u64) -> u64 {
        notes.write(UnderWay::Batch(at(9).hlc));
        for record in 1..=9 {
            if notes.deadly().next() == Some(at(record)) {
                notes.end(through(record - 1));
                return record - 1;
            }
            notes.begin_record((at(record), GroupId::ROOT), at(9).hlc);
            if record == deadly {
                return record;
            }
        }
        notes.end(through(9));
        9
    }

    fn through(record: u64) -> Vec<(GroupId, Reach)> {
        let (upto, except) = (at(record).hlc, Vec::new());
        vec![(GroupId::ROOT, Reach { upto, except })]
    }

    #[test]
    fn what_has_ended_the_process_twice_is_known_and_not_evaluated_until_the_file_is_removed() {
        let disk = SimulatedDisk::new(1);
        // The first end says which batch it was. The second and the third say which record.
        for _ in 0..3 {
            let mut notes = Notes::open(&disk);
            assert_eq!((deadly(&notes), evaluate(&mut notes, 5)), (None, 5));
        }
        for _ in 0..3 {
            let mut notes = Notes::open(&disk);
            assert_eq!((deadly(&notes), evaluate(&mut notes, 5)), (Some(at(5)), 4));
            assert_eq!(notes.reached().upto, at(4).hlc);
        }
        disk.remove(NAME).unwrap();
        let mut notes = Notes::open(&disk);
        assert_eq!(evaluate(&mut notes, 0), 9);
        assert_eq!(Notes::open(&disk).deadly().next(), None);
        assert_eq!(Notes::open(&disk).reached().upto, at(9).hlc);
    }

    #[test]
    fn ends_for_another_reason_in_between_lose_nothing_of_what_is_known() {
        let disk = SimulatedDisk::new(1);
        for killed in [5, 5, 5] {
            assert_eq!(evaluate(&mut Notes::open(&disk), killed), killed);
            // Another replica ends the process, before this one has begun or while it evaluates an
            // earlier batch.
            drop(Notes::open(&disk));
            Notes::open(&disk).write(UnderWay::Batch(at(1).hlc));
        }
        assert_eq!(Notes::open(&disk).deadly().next(), Some(at(5)));
    }

    #[test]
    fn a_process_that_is_killed_in_different_places_blames_nobody() {
        let disk = SimulatedDisk::new(1);
        for killed in [5, 2, 5, 3, 7, 6, 5] {
            let mut notes = Notes::open(&disk);
            assert_eq!((deadly(&notes), evaluate(&mut notes, killed)), (None, killed));
        }
    }

    #[test]
    fn what_was_given_up_on_is_not_begun_by_the_next_process() {
        let disk = SimulatedDisk::new(1);
        let mut notes = Notes::open(&disk);
        evaluate(&mut notes, 3);
        notes.condemn(at(3), at(2).hlc);
        let mut notes = Notes::open(&disk);
        assert_eq!((deadly(&notes), evaluate(&mut notes, 0)), (Some(at(3)), 2));
    }

    #[test]
    fn what_is_told_of_behind_a_record_says_nothing_of_that_record() {
        let disk = SimulatedDisk::new(1);
        let mut notes = Notes::open(&disk);
        evaluate(&mut notes, 3);
        notes.tell_ahead(at(8).hlc, Some(at(3)));
        let reached = Notes::open(&disk).before;
        assert!(reached.covers(at(2)) && !reached.covers(at(3)) && reached.covers(at(8)) && !reached.covers(at(9)));
        // An earlier process may have reported it.
        let mut notes = Notes::open(&disk);
        notes.tell_ahead(at(9).hlc, Some(at(5)));
        assert!(notes.reached().covers(at(5)));
        notes.condemn(at(3), at(2).hlc);
        assert!(!notes.reached().covers(at(3)));
        notes.end(through(4));
        assert_eq!(notes.reached().except, []);
    }

    #[test]
    fn records_that_end_the_process_by_turns_are_both_found() {
        let disk = SimulatedDisk::new(1);
        for (record, group) in [(7, 1), (7, 1), (3, 2), (7, 1), (3, 2)] {
            Notes::open(&disk).begin_record((at(record), GroupId::new(group)), at(9).hlc);
        }
        let mut notes = Notes::open(&disk);
        // What the root group passes says nothing of the other groups.
        notes.end(through(9));
        assert!(notes.deadly().eq([at(3), at(7)]));
    }

    #[test]
    fn a_record_that_waits_is_known_as_unevaluated_only_if_no_process_has_evaluated_it() {
        let disk = SimulatedDisk::new(1);
        let report = |upto: u64, waiting: Vec<u64>| {
            let except = waiting.into_iter().map(at).collect();
            Notes::open(&disk).end(vec![(
                GroupId::FIRST,
                Reach {
                    upto: at(upto).hlc,
                    except,
                },
            )]);
            Notes::open(&disk).note.reached[&GroupId::FIRST].except.clone()
        };
        assert_eq!(report(6, vec![2, 5]), [at(2), at(5)]);
        assert_eq!(report(3, vec![1]), [at(5)]);
        assert_eq!(report(9, vec![2, 5, 8]), [at(5), at(8)]);
        assert_eq!(report(900, (10..800).collect()).len(), EXCEPTIONS_MAX);
    }

    #[test]
    fn only_a_note_of_this_boot_or_of_a_shutdown_shows_that_the_journal_is_complete() {
        let ceiling = at(9).hlc;
        for (boots, end, has_doubt) in [
            ([Some(1), Some(1)], "kill", false),
            ([Some(1), Some(2)], "kill", true),
            ([None, None], "kill", true),
            ([None, None], "shutdown", false),
            ([Some(1), Some(1)], "deletion", true),
        ] {
            let disk = Arc::new(SimulatedDisk::new(1));
            let mut notes = Notes::with_journal(disk.clone(), Hlc::ZERO, boots[0], Hlc::ZERO).unwrap();
            match end {
                "shutdown" => notes.close(),
                "deletion" => disk.remove(NAME).unwrap(),
                _ => {}
            }
            assert_eq!(Notes::unjournalled_on(&*disk, boots[1]) >= ceiling, has_doubt);
            let notes = Notes::with_journal(disk, Hlc::ZERO, boots[1], ceiling).unwrap();
            assert_eq!(notes.unjournalled_upto() == ceiling, has_doubt, "{boots:?} {end}");
        }
    }

    #[test]
    fn a_poison_record_gets_one_more_attempt_on_request() {
        let disk = SimulatedDisk::new(1);
        Notes::open(&disk).condemn(at(3), at(2).hlc);
        Notes::open(&disk).retry_poison();
        assert_eq!([(); 2].map(|()| evaluate(&mut Notes::open(&disk), 3)), [3, 2]);
    }

    #[test]
    fn a_damaged_note_says_nothing() {
        let disk = SimulatedDisk::new(1);
        evaluate(&mut Notes::open(&disk), 3);
        disk.open(NAME).unwrap().write(3, &[7; 9]).unwrap();
        assert_eq!(Notes::open(&disk).note, Note::default());
    }
}
