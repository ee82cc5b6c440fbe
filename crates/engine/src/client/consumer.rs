//! The consumer of a [feed](plimsoll_core::feed): which reads and transactions lead to its next
//! batch.
//!
//! A shell calls [`Consumer::look`], and then does what each [`Step`] says. After a failure it
//! begins again with `look`. All that must last is the mark, so any node can serve the next batch.

pub mod lag;

use std::time::Duration;

use crate::executor::Answer;
use plimsoll_core::feed::keys::{Kind, hash_in, marker};
use plimsoll_core::feed::{
    Advance, Advanced, BatchId, Command, FeedName, FeedState, GroupAdvance, Progress, Tracker, decoded, states_in,
};
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::limits::FEED_BATCH_ROWS_MAX;
use plimsoll_core::query::{PageEnd, Query, ReadMode, Scan};
use plimsoll_core::table::feed::{MarkParts, SinkHistory};
use plimsoll_core::table::{FeedMark, range_of};
use plimsoll_core::time::{Hlc, Timestamp};

/// A consumer without changes shows so often that it is still there.
const RENEW_AFTER: Duration = Duration::from_secs(3_600);

/// A new consumer whose mark is outdated waits so long for a sign of another one, which may have
/// passed that mark since it was read.
const RIVAL_WITHIN: Duration = Duration::from_secs(1);

/// The bytes of the keys of one batch, which a query to other groups must hold.
const KEYS_BYTES_MAX: usize = 128 << 10;

/// What the shell does next.
#[derive(Debug)]
pub enum Step {
    /// Reads the first page of this, for [`Consumer::on_page`].
    Read(ReadMode, Query),
    /// Submits this, [by group](Advance::by_group) if there are several, for
    /// [`Consumer::on_advanced`].
    Submit(Advance),
    /// Submits these side by side, and looks again later.
    CatchUp(Vec<GroupAdvance>),
    /// Waits, and looks again.
    Wait(Duration),
    /// There is a batch.
    Deliver(RawBatch),
    /// There is none for now.
    Idle,
    /// Another consumer has the feed.
    Superseded,
}

/// A batch whose rows are not decoded.
#[derive(Debug)]
pub struct RawBatch {
    /// `None` stands for a row that is deleted or has expired.
    pub rows: Vec<(Key, Option<Value>)>,
    /// Where the feed goes on.
    pub mark: FeedMark,
}

impl RawBatch {
    /// Whether the sink must forget all earlier rows.
    pub fn starts_over(&self) -> bool {
        self.mark.position() == 1
    }

    /// Notes that the consumer's type, which has this outline, has dropped fields of these rows.
    pub fn note_partial_reader(&mut self, outline: u64) {
        self.mark.0.sink.partial_reader = Some(outline);
    }
}

/// What the last step has asked for.
#[derive(Debug)]
enum Asked {
    Look,
    /// The same at a snapshot that covers the last acknowledgement, and may lack later changes.
    Glance,
    Copy(FeedState),
    /// The rows of these markers, each with the progress that delivering it makes.
    Rows(FeedState, Vec<(Key, Progress)>),
    Advance(Command),
    Renewal,
    /// This batch is delivered once it is confirmed.
    Confirmation(RawBatch),
}

/// One consumer of one feed.
#[derive(Debug)]
pub struct Consumer {
    name: FeedName,
    /// The mark of the last batch that the sink has.
    mark: Option<MarkParts>,
    /// Whether the feed has been this consumer's. It then yields to another one, whereas a new
    /// consumer whose mark does not fit starts over.
    pub is_established: bool,
    /// The most rows of a batch.
    pub rows_max: usize,
    /// The outline of the type as which it reads the rows; `None` if it takes all their fields.
    pub reader: Option<u64>,
    /// Whether it confirms each batch by a transaction before it delivers it. That reveals an older
    /// copy of the database, which has no peers to notice if it is embedded.
    pub confirms_batches: bool,
    /// What the mark of the next batch says of the sink.
    sink: SinkHistory,
    /// The feed as it was last seen, which says what to read.
    known: Option<FeedState>,
    /// The batch that was acknowledged when this consumer found its own mark outdated.
    rival: Option<BatchId>,
    /// The acknowledgement that has just taken effect.
    acknowledged_at: Option<Timestamp>,
    asked: Asked,
}

impl Consumer {
    /// A consumer whose sink has stored this mark.
    pub fn new(name: FeedName, mark: Option<FeedMark>) -> Self {
        Self {
            name,
            mark: mark.map(|mark| mark.0),
            is_established: false,
            rows_max: FEED_BATCH_ROWS_MAX,
            reader: None,
            confirms_batches: false,
            sink: SinkHistory::default(),
            known: None,
            rival: None,
            acknowledged_at: None,
            asked: Asked::Look,
        }
    }

    /// Its feed.
    pub fn name(&self) -> &FeedName {
        &self.name
    }

    /// Whether this is the mark after which it goes on.
    pub fn is_at(&self, mark: Option<&FeedMark>) -> bool {
        self.mark.as_ref() == mark.map(|mark| &mark.0)
    }

    /// Notes that the sink has a batch, and returns the acknowledgement. If that gets lost, the
    /// next look repeats it.
    pub fn on_applied(&mut self, mark: FeedMark) -> Advance {
        let MarkParts {
            batch, groups, upto, ..
        } = *self.mark.insert(mark.0);
        self.is_established = true;
        self.known.iter_mut().for_each(|state| state.progress = upto);
        self.advance(groups, Command::Acknowledge { batch, upto })
    }

    /// Reads the feed's state and, by what was known of it, each group's tracker, its markers of
    /// the closed round and the first of the open one.
    pub fn look(&mut self) -> Step {
        let mut query = Query::keys([self.name.states_key()]);
        if let Some(FeedState { groups, progress, .. }) = self.known {
            let open = Progress::start_of(progress.open_round());
            let rest = |from: Progress, group, limit| {
                let prefix = self.name.key(Kind::Marker, group);
                let end = marker(&prefix, from.open_round(), 0);
                Scan::forward(KeyRange::new(from.bound_in(group, &prefix), end), limit)
            };
            query
                .keys
                .extend((1..=groups).map(|group| self.name.key(Kind::Tracker, group)));
            let closed = (progress.group..=groups).map(|group| rest(progress, group, self.limit_in(group)));
            query.ranges = closed.chain((1..=groups).map(|group| rest(open, group, 1))).collect();
        }
        let mode;
        (self.asked, mode) = match self.acknowledged_at.take() {
            Some(at) => (Asked::Glance, ReadMode::After(at)),
            None => (Asked::Look, ReadMode::Strict),
        };
        Step::Read(mode, query)
    }

    /// Notes when an acknowledgement has taken effect. The next batch can be read there, which
    /// saves the round trip of a strict read.
    pub fn on_acknowledged(&mut self, at: Timestamp) {
        self.acknowledged_at = Some(at);
    }

    /// Later groups count only if the first has few markers left, so they read fewer.
    fn limit_in(&self, group: u8) -> usize {
        let later = self.known.filter(|state| group > state.progress.group);
        self.rows_max.div_ceil(later.map_or(1, |state| state.groups.into()))
    }

    /// Takes the page of a [`Step::Read`].
    pub fn on_page(&mut self, (at, found, end): (Hlc, Answer, Option<PageEnd>), now: Hlc) -> Step {
        match std::mem::replace(&mut self.asked, Asked::Look) {
            Asked::Glance if end == Some(PageEnd::default()) => self.look(),
            // Only a strict read shows that there is nothing more.
            Asked::Glance => match self.on_look((at, &found, end.as_ref()), now) {
                Step::Idle | Step::CatchUp(_) => self.look(),
                step => step,
            },
            // A replica had no room for the answer.
            _ if end == Some(PageEnd::default()) => Step::Idle,
            Asked::Look => self.on_look((at, &found, end.as_ref()), now),
            Asked::Copy(state) => {
                let rows = Vec::from_iter(
                    found
                        .ranges
                        .into_iter()
                        .flatten()
                        .map(|(key, row)| (key, Some(row.value))),
                );
                let last = rows.last().filter(|_| end.is_some() || rows.len() == self.rows_max);
                let copied = last.map(|(key, _)| key.clone());
                self.deliver(state, at, rows, state.progress, copied)
            }
            Asked::Rows(state, mut marked) => {
                marked.truncate(found.keys.len());
                let upto = marked.last().map_or(state.progress, |(_, upto)| *upto);
                let values = found.keys.into_iter().map(|row| Some(row?.value));
                let mut rows = Vec::from_iter(marked.into_iter().map(|(key, _)| key).zip(values));
                rows.sort_unstable();
                self.deliver(state, at, rows, upto, None)
            }
            Asked::Advance(_) | Asked::Renewal | Asked::Confirmation(_) => unreachable!("no read was asked for"),
        }
    }

    fn deliver(
        &mut self,
        state: FeedState,
        snapshot: Hlc,
        rows: Vec<(Key, Option<Value>)>,
        upto: Progress,
        copied: Option<Key>,
    ) -> Step {
        let generation = state.generation;
        let mark = FeedMark(MarkParts {
            batch: BatchId {
                generation,
                position: state.next_position(),
                snapshot,
            },
            groups: state.groups,
            upto,
            copied,
            sink: self.sink,
            is_confirmed: self.confirms_batches,
        });
        let batch = RawBatch { rows, mark };
        if !self.confirms_batches {
            return Step::Deliver(batch);
        }
        let confirmation = self.advance(state.groups, Command::Confirm { generation });
        self.asked = Asked::Confirmation(batch);
        Step::Submit(confirmation)
    }

    /// Takes the output of a [`Step::Submit`].
    pub fn on_advanced(&mut self, advanced: Advanced) -> Step {
        match (std::mem::replace(&mut self.asked, Asked::Look), advanced) {
            (Asked::Advance(command), Advanced::Groups(groups)) => Step::Submit(self.advance(groups, command)),
            (Asked::Confirmation(batch), Advanced::Done) => Step::Deliver(batch),
            (Asked::Renewal, _) => Step::Idle,
            _ => self.look(),
        }
    }

    fn on_look(&mut self, page @ (at, found, end): (Hlc, &Answer, Option<&PageEnd>), now: Hlc) -> Step {
        let mut values = found.keys.iter().map(|found| Some(&found.as_ref()?.value));
        let Some(state) = states_in(values.next().flatten()).remove(&self.name.feed) else {
            return Step::Submit(self.advance(1, Command::Begin { replaces: None }));
        };
        let assumed = self.known.replace(state);
        if assumed.is_none_or(|assumed| (assumed.groups, assumed.progress) != (state.groups, state.progress)) {
            return self.look();
        }
        let trackers = Vec::from_iter(values.flatten().filter_map(decoded::<Tracker>));
        if trackers
            .iter()
            .any(|one| one.has_lapsed && one.state.generation == state.generation)
        {
            return self.start_over(state);
        }
        // A read may pass records that are not applied yet, since markers are in no footprint. A
        // current tracker in the same page proves that its group has all of the closed round.
        let lags = |group: &u8| !trackers.iter().any(|one| one.group == *group && one.state == state);
        if lags(&1) || end.is_some() && found.ranges.is_empty() {
            return Step::Idle;
        }
        // A consumer may have stopped before it had passed the state on.
        let lagging = (2..=state.groups).filter(lags);
        let further = Vec::from_iter(lagging.map(|group| GroupAdvance::further(&self.name, group, state)));
        if !further.is_empty() {
            return Step::CatchUp(further);
        }
        let rows = range_of(&self.name.table);
        self.sink = SinkHistory::default();
        match (self.mark.clone(), state.acknowledged) {
            // The confirmation is missing, so this is a copy of the database from before the batch,
            // and the sink may hold writes that are undone. Only a new generation keeps a later
            // transaction of this consumer from making the mark look valid.
            (Some(mark), _) if mark.is_confirmed && state.awaits(mark.batch) && state.renewed < mark.batch.snapshot => {
                self.start_over(state)
            }
            (Some(MarkParts { batch, upto, .. }), _) if state.awaits(batch) => {
                Step::Submit(self.advance(state.groups, Command::Acknowledge { batch, upto }))
            }
            (_, None) => self.copy(state, at, rows),
            (Some(mark), Some(last)) if mark.batch == last => {
                self.is_established = true;
                self.sink = mark.sink;
                // This type may see fields that the sink lacks, so it walks the table again. The
                // sink keeps its rows meanwhile, and deletions go on coming as markers.
                let is_other_type = |outline: &mut u64| self.reader.is_some_and(|own| own != *outline);
                if self.sink.partial_reader.take_if(is_other_type).is_some() {
                    return self.copy(state, at, rows);
                }
                match mark.copied {
                    Some(copied) => self.copy(state, at, rows.beyond(&copied, Direction::Forward).within(&rows)),
                    None => self.on_markers((state, last), page, now),
                }
            }
            (_, Some(last)) if self.is_established || self.rival.is_some_and(|seen| seen != last) => Step::Superseded,
            (Some(_), Some(last)) if self.rival.is_none() => {
                self.rival = Some(last);
                Step::Wait(RIVAL_WITHIN)
            }
            // The sink may have got a later mark since this one was read, and then refuses this
            // batch. So the feed stays as it is until the batch is acknowledged.
            (Some(_), Some(_)) => {
                self.sink.started_over_at = Some(state.next_position());
                self.copy(state, at, rows)
            }
            (None, Some(_)) => self.start_over(state),
        }
    }

    fn on_markers(
        &mut self,
        (state, batch): (FeedState, BatchId),
        (at, found, end): (Hlc, &Answer, Option<&PageEnd>),
        now: Hlc,
    ) -> Step {
        let (mut marked, is_round_over) = self.marked_in(state, found, end);
        let next_round = Progress::start_of(state.progress.open_round());
        let acknowledge = |upto| Command::Acknowledge { batch, upto };
        if let Some((_, upto)) = marked.last_mut() {
            *upto = if is_round_over { next_round } else { *upto };
            let query = Query::keys(marked.iter().map(|(key, _)| key.clone()));
            self.asked = Asked::Rows(state, marked);
            Step::Read(ReadMode::At(at), query)
        } else if is_round_over && found.ranges.iter().any(|open| !open.is_empty()) {
            self.known = Some(FeedState {
                progress: next_round,
                ..state
            });
            Step::Submit(self.advance(state.groups, acknowledge(next_round)))
        } else if state.renewed.plus(RENEW_AFTER) < now {
            let renewal = self.advance(state.groups, acknowledge(state.progress));
            self.asked = Asked::Renewal;
            Step::Submit(renewal)
        } else {
            Step::Idle
        }
    }

    /// The keys of the first markers of the closed round, and whether they are all that it has.
    fn marked_in(&self, state: FeedState, found: &Answer, end: Option<&PageEnd>) -> (Vec<(Key, Progress)>, bool) {
        let (mut marked, mut bytes) = (Vec::new(), 0);
        for (number, group) in (state.progress.group..=state.groups).enumerate() {
            let markers = found.ranges.get(number).map_or(&[][..], Vec::as_slice);
            for (marker, row) in markers {
                if marked.len() == self.rows_max || bytes >= KEYS_BYTES_MAX {
                    return (marked, false);
                }
                bytes += row.value.len();
                let hash = hash_in(marker).saturating_add(1);
                marked.push((
                    Key::new(&row.value),
                    Progress {
                        group,
                        hash,
                        ..state.progress
                    },
                ));
            }
            if markers.len() == self.limit_in(group) || end.is_some_and(|end| end.ranges <= number) {
                return (marked, false);
            }
        }
        (marked, true)
    }

    fn copy(&mut self, state: FeedState, at: Hlc, rest: KeyRange) -> Step {
        self.asked = Asked::Copy(state);
        Step::Read(ReadMode::At(at), Query::scan(Scan::forward(rest, self.rows_max)))
    }

    fn start_over(&mut self, state: FeedState) -> Step {
        let replaces = Some(state.generation);
        Step::Submit(self.advance(state.groups, Command::Begin { replaces }))
    }

    fn advance(&mut self, groups: u8, command: Command) -> Advance {
        self.asked = Asked::Advance(command);
        Advance {
            name: self.name.clone(),
            groups,
            command,
        }
    }
}
