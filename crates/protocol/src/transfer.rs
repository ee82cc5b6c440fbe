//! Fetches another replica's state, in place of records that were dropped there.
//!
//! This is the receiving side of a snapshot transfer (`docs/internals/protocol.md#catching-up`):
//! which node to ask, for which piece, how long to wait, and when to install the result. If the
//! node that was asked falls silent, the transfer goes on at another member. If the records have
//! come from elsewhere meanwhile, the transfer ends. The driver knows the content of the pieces,
//! and says when they make a whole.

use std::time::Duration;

use super::config::Profile;
use super::{ChunkTaken, SyncMark};
use plimsoll_core::handoff::PIECES_IN_FLIGHT;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::{Hlc, Monotonic};

/// After this many requests without an answer, this node asks another member, if there is one.
const SILENCES_MAX: u32 = 3;

/// How often the wait for an answer is doubled at most.
const DOUBLINGS_MAX: u32 = 4;

/// The rate of a slow link.
const SLOW_BYTES_PER_US: u64 = 2;

/// The transfer of one snapshot to this node, if there is one.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Transfer {
    pending: Option<Pending>,
    /// Whether the stored rows are damaged, so that even a snapshot at the replica's own bound
    /// helps.
    replaces_damage: bool,
}

#[derive(Clone, Debug, Hash)]
struct Pending {
    /// Records at or below this are missing here, and a node that should have them has dropped
    /// them.
    through: Hlc,
    /// The node that is asked.
    from: NodeId,
    /// The checkpoint of which this node has pieces.
    bound: Option<Hlc>,
    /// Where the next piece begins; empty for the first one.
    cursor: Vec<u8>,
    stage: Stage,
    /// How many times in a row there was no answer.
    silences: u32,
    /// How often the wait is doubled. Damaged members stay silent, so it starts short for each, and
    /// grows once all were asked.
    doublings: u32,
    /// How long the next piece may be expected to take.
    took: Duration,
    /// How many pieces the driver is checking.
    adding: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// The next piece must be requested.
    Ask,
    /// The piece was requested at this time.
    Asked(Monotonic),

    /// This node has all pieces of the checkpoint at this bound. The log does not say yet that it
    /// is about to be installed.
    Complete(Hlc),
    /// That entry is being written to the log under this mark.
    Noting(Hlc, SyncMark),
    /// The entry is durable, so the checkpoint may be installed.
    Noted(Hlc),
    /// The driver is installing it.
    Restoring(Hlc),
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Ask this node for the piece that begins at `cursor`.
    Ask {
        /// The node to ask.
        from: NodeId,
        /// The checkpoint of which this node has pieces.
        bound: Option<Hlc>,
        /// Where the piece begins.
        cursor: Vec<u8>,
    },
    /// Write to the log that the checkpoint at this bound is about to be installed. Then call
    /// [`Transfer::on_noted`].
    Note(Hlc),
    /// Install the checkpoint as soon as no batch is out. Then call [`Transfer::on_restoring`].
    Restore(Hlc),
    /// Discard the pieces received so far.
    Discard,
}

impl Transfer {
    /// Notes that records at or below `through` are missing here, and that `from` has dropped them.
    /// This has no effect while a transfer is under way.
    pub(crate) fn begin(&mut self, from: NodeId, through: Hlc) {
        self.pending.get_or_insert(Pending {
            through,
            from,
            bound: None,
            cursor: Vec::new(),
            stage: Stage::Ask,
            silences: 0,
            doublings: 0,
            took: Duration::ZERO,
            adding: 0,
        });
    }

    /// Notes that the transfer which is under way, or about to begin, is to replace damaged rows.
    pub(crate) fn note_damage(&mut self) {
        self.replaces_damage = true;
    }

    /// The bound above which a snapshot helps a replica that has evaluated so far. Its peers may
    /// have no later one, because they wait for a result that only this replica can compute.
    pub(crate) fn useful_above(&self, evaluated: Hlc) -> Hlc {
        match self.replaces_damage {
            true => evaluated.prev(),
            false => evaluated,
        }
    }

    /// Whether a transfer is under way.
    pub(crate) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// The node that is asked for the snapshot, or has sent its last piece.
    pub(crate) fn source(&self) -> Option<NodeId> {
        self.pending.as_ref().map(|pending| pending.from)
    }

    /// Returns whether this node waits for a piece from `from`. If so, the caller must hand the
    /// piece to the driver, and call [`Transfer::on_taken`] with the result.
    pub(crate) fn on_chunk(&mut self, from: NodeId, bytes: usize, now: Monotonic) -> bool {
        // The first piece takes longest, so it may come when another member has been asked.
        let is_wanted = |pending: &&mut Pending| {
            let is_late_first = pending.bound.is_none() && pending.silences >= SILENCES_MAX;
            (pending.from == from || is_late_first) && pending.adding < 2 * PIECES_IN_FLIGHT
        };
        let Some(pending) = self.pending.as_mut().filter(is_wanted) else {
            return false;
        };
        let since = match pending.stage {
            Stage::Asked(since) => since,
            Stage::Ask => now,
            _ => return false,
        };
        // Pieces come in bursts, so the last wait alone would make the next one seem too long.
        pending.took = now
            .since(since)
            .max(Duration::from_micros(bytes as u64 / SLOW_BYTES_PER_US));
        (pending.from, pending.adding) = (from, pending.adding + 1);
        (pending.silences, pending.doublings) = (0, 0);
        true
    }

    /// Takes in what the driver says of the piece.
    ///
    /// `others` are the members without this node. If the pieces are of no use, the next one of
    /// these is asked.
    pub(crate) fn on_taken(&mut self, taken: ChunkTaken, others: &[NodeId], now: Monotonic) {
        let Some(pending) = self.pending.as_mut().filter(|pending| pending.adding > 0) else {
            return;
        };
        pending.adding -= 1;
        match taken {
            // This piece is early, or had come before. The requested one is still on its way. If
            // this node asked for it again, everything would be sent twice.
            ChunkTaken::More { bound, next } if (pending.bound, &pending.cursor) == (Some(bound), &next) => {
                if pending.stage != Stage::Ask {
                    pending.stage = Stage::Asked(now);
                }
            }
            ChunkTaken::More { bound, next } => {
                (pending.bound, pending.cursor, pending.stage) = (Some(bound), next, Stage::Ask);
            }
            ChunkTaken::Complete { bound } => pending.stage = Stage::Complete(bound),
            ChunkTaken::Refused => pending.begin_anew(others),
        }
    }

    /// What is due now. `evaluated` is how far this replica has evaluated. `others` are the members
    /// without this node, and `is_heard` says whether anything has lately come from one of them.
    pub(crate) fn on_time(
        &mut self,
        evaluated: Hlc,
        others: &[NodeId],
        is_heard: impl Fn(NodeId) -> bool,
        now: Monotonic,
        profile: &Profile,
    ) -> Option<Step> {
        let above = self.useful_above(evaluated);
        let pending = self.pending.as_mut()?;
        let is_of_use = evaluated < pending.through;
        match pending.stage {
            Stage::Ask if is_of_use => {}
            // The driver must answer first.
            _ if pending.adding > 0 => return None,
            Stage::Noting(..) | Stage::Restoring(_) => return None,
            _ if !is_of_use => {
                *self = Self::default();
                return Some(Step::Discard);
            }
            Stage::Complete(bound) | Stage::Noted(bound) if bound <= above => {
                pending.begin_anew(others);
                return Some(Step::Discard);
            }
            Stage::Complete(bound) => return Some(Step::Note(bound)),
            Stage::Noted(bound) => return Some(Step::Restore(bound)),
            Stage::Asked(since) if now < since.plus(pending.patience(profile)) => return None,
            Stage::Asked(_) => {
                pending.silences += 1;
                // A member that is absent gets no further requests in this round. Its group may
                // have no majority until this transfer has ended.
                if !is_heard(pending.from) {
                    pending.silences = pending.silences.next_multiple_of(SILENCES_MAX);
                }
                let rounds = pending.silences / SILENCES_MAX / others.len().max(1) as u32;
                pending.doublings = rounds + pending.silences % SILENCES_MAX;
                if pending.silences.is_multiple_of(SILENCES_MAX) {
                    pending.turn(others);
                }
            }
            Stage::Ask => {}
        }
        pending.stage = Stage::Asked(now);
        Some(Step::Ask {
            from: pending.from,
            bound: pending.bound,
            cursor: pending.cursor.clone(),
        })
    }

    /// When [`Transfer::on_time`] may next have something to do.
    pub(crate) fn wake_at(&self, profile: &Profile) -> Monotonic {
        match &self.pending {
            Some(pending) => match pending.stage {
                Stage::Asked(since) if pending.adding == 0 => since.plus(pending.patience(profile)),
                // These steps follow at once, or once the batch that is out has come back.
                _ => Monotonic::NEVER,
            },
            None => Monotonic::NEVER,
        }
    }

    /// Notes that the entry about the checkpoint is written to the log under `mark`.
    pub(crate) fn on_noted(&mut self, mark: SyncMark) {
        if let Some(pending) = &mut self.pending
            && let Stage::Complete(bound) = pending.stage
        {
            pending.stage = Stage::Noting(bound, mark);
        }
    }

    /// Notes that everything up to `mark` is durable.
    pub(crate) fn on_persisted(&mut self, mark: SyncMark) {
        if let Some(pending) = &mut self.pending
            && let Stage::Noting(bound, noted) = pending.stage
            && noted <= mark
        {
            pending.stage = Stage::Noted(bound);
        }
    }

    /// Notes that the driver was told to install the checkpoint.
    pub(crate) fn on_restoring(&mut self) {
        if let Some(pending) = &mut self.pending
            && let Stage::Noted(bound) = pending.stage
        {
            pending.stage = Stage::Restoring(bound);
        }
    }

    /// Notes that the driver has installed the checkpoint at `bound`. It panics if the driver was
    /// not told to.
    pub(crate) fn on_restored(&mut self, bound: Hlc) {
        let stage = std::mem::take(self).pending.map(|pending| pending.stage);
        assert!(
            stage == Some(Stage::Restoring(bound)),
            "a checkpoint at {bound} was installed, and what was wanted was {stage:?}"
        );
    }
}

impl Pending {
    fn patience(&self, profile: &Profile) -> Duration {
        let first = (profile.fetch_after * 2).max(self.took * 2);
        first * (1 << self.doublings.min(DOUBLINGS_MAX))
    }

    /// Asks the next member from now on.
    fn turn(&mut self, others: &[NodeId]) {
        let next = others.iter().find(|other| **other > self.from).or(others.first());
        self.from = next.copied().unwrap_or(self.from);
        self.took = Duration::ZERO;
    }

    fn begin_anew(&mut self, others: &[NodeId]) {
        self.turn(others);
        (self.bound, self.cursor, self.stage) = (None, Vec::new(), Stage::Ask);
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{hlc, node};
    use super::*;

    const OTHERS: [NodeId; 2] = [NodeId::new(2), NodeId::new(3)];

    fn ms(ms: u64) -> Monotonic {
        Monotonic(ms * 1000)
    }

    fn ask(from: u32, bound: Option<u64>, cursor: &[u8]) -> Option<Step> {
        Some(Step::Ask {
            from: node(from),
            bound: bound.map(hlc),
            cursor: cursor.to_vec(),
        })
    }

    fn more(next: u8) -> ChunkTaken {
        ChunkTaken::More {
            bound: hlc(9),
            next: vec![next],
        }
    }

    fn begun() -> Transfer {
        let mut transfer = Transfer::default();
        transfer.begin(node(3), hlc(8));
        transfer
    }

    fn step(transfer: &mut Transfer, at_ms: u64) -> Option<Step> {
        transfer.on_time(hlc(3), &OTHERS, |_| true, ms(at_ms), &Profile::wan())
    }

    #[test]
    fn pieces_are_asked_for_one_after_the_other_until_they_are_installed() {
        let mut transfer = begun();
        assert_eq!(step(&mut transfer, 0), ask(3, None, &[]));
        assert!(transfer.on_chunk(node(3), 0, ms(80)));
        transfer.on_taken(more(1), &OTHERS, ms(80));
        assert_eq!(step(&mut transfer, 80), ask(3, Some(9), &[1]));
        assert!(transfer.on_chunk(node(3), 0, ms(160)));
        transfer.on_taken(ChunkTaken::Complete { bound: hlc(9) }, &OTHERS, ms(160));
        assert_eq!(step(&mut transfer, 160), Some(Step::Note(hlc(9))));
        transfer.on_noted(SyncMark(4));
        transfer.on_persisted(SyncMark(3));
        assert_eq!(step(&mut transfer, 170), None, "it is not durable yet");
        transfer.on_persisted(SyncMark(4));
        assert_eq!(step(&mut transfer, 180), Some(Step::Restore(hlc(9))));
        transfer.on_restoring();
        transfer.on_restored(hlc(9));
        assert_eq!(step(&mut transfer, 9000), None);
        assert_eq!(transfer.wake_at(&Profile::wan()), Monotonic::NEVER);
    }

    #[test]
    fn who_stays_silent_is_asked_three_times_and_then_another_goes_on() {
        let mut transfer = begun();
        let (mut asked, mut now_ms) = (Vec::new(), 0);
        while asked.len() < 8 {
            if let Some(Step::Ask { from, .. }) = step(&mut transfer, now_ms) {
                asked.push((from.number(), now_ms));
            }
            now_ms = now_ms.max(transfer.wake_at(&Profile::wan()).0 / 1000);
        }
        assert_eq!(
            asked[..6],
            [(3, 0), (3, 500), (3, 1500), (2, 3500), (2, 4000), (2, 5000)]
        );
        assert_eq!(
            asked[6..],
            [(3, 7000), (3, 8000)],
            "the second round waits twice as long"
        );
    }

    #[test]
    fn a_member_that_is_not_heard_costs_one_timeout() {
        let mut transfer = begun();
        let is_heard = |member| member != node(3);
        let mut step = |at_ms| transfer.on_time(hlc(3), &OTHERS, is_heard, ms(at_ms), &Profile::wan());
        assert_eq!(step(0), ask(3, None, &[]));
        assert_eq!(step(500), ask(2, None, &[]));
        assert_eq!(step(1_000), ask(2, None, &[]));
    }

    #[test]
    fn a_piece_that_comes_twice_or_late_makes_nothing_be_asked_for_twice() {
        let mut transfer = begun();
        step(&mut transfer, 0);
        assert!(!transfer.on_chunk(node(2), 0, ms(40)), "nobody asked this one");
        assert!(transfer.on_chunk(node(3), 0, ms(80)));
        assert!(transfer.on_chunk(node(3), 0, ms(81)), "a piece from further on");
        transfer.on_taken(more(1), &OTHERS, ms(82));
        transfer.on_taken(more(1), &OTHERS, ms(82));
        assert_eq!(step(&mut transfer, 82), ask(3, Some(9), &[1]));
        assert!(transfer.on_chunk(node(3), 0, ms(83)), "the first one again");
        transfer.on_taken(more(1), &OTHERS, ms(83));
        assert_eq!(step(&mut transfer, 83), None, "the second one is on its way");
        assert!(transfer.on_chunk(node(3), 0, ms(160)));
    }

    #[test]
    fn pieces_that_do_not_fit_are_asked_for_from_the_beginning_elsewhere() {
        let mut transfer = begun();
        step(&mut transfer, 0);
        transfer.on_chunk(node(3), 0, ms(80));
        transfer.on_taken(ChunkTaken::Refused, &OTHERS, ms(80));
        assert_eq!(step(&mut transfer, 80), ask(2, None, &[]));
    }

    #[test]
    fn what_has_come_from_elsewhere_meanwhile_is_not_installed() {
        let mut transfer = begun();
        step(&mut transfer, 0);
        let evaluated = hlc(8);
        assert_eq!(
            transfer.on_time(evaluated, &OTHERS, |_| true, ms(10), &Profile::wan()),
            Some(Step::Discard)
        );
        assert!(!transfer.on_chunk(node(3), 0, ms(80)));
        let mut transfer = begun();
        step(&mut transfer, 0);
        transfer.on_chunk(node(3), 0, ms(80));
        transfer.on_taken(ChunkTaken::Complete { bound: hlc(3) }, &OTHERS, ms(80));
        assert_eq!(
            step(&mut transfer, 80),
            Some(Step::Discard),
            "it is evaluated to 3 already"
        );
        assert_eq!(step(&mut transfer, 80), ask(2, None, &[]));
    }
}
