//! The status of a node: which parts a caller asks for, how a node collects them, and their
//! encoding.
//!
//! The replica answers some parts, and its process the others. The process needs nothing of the
//! replica for those, so they show what is wrong with a node whose replica hangs.

use std::time::Duration;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::runtime::mail::calls::{Calls, NotTaken};
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::ReplicaHandle;
use crate::runtime::process::{Process, ProcessStatus};
use plimsoll_core::codec::{decode_plain, encode_plain};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::thunk::meter::Figures;
use plimsoll_core::transaction::ThunkId;
use plimsoll_engine::engine::{
    Answer, Call, CodeStatus, GroupLoad, HealingStatus, Health, LongRun, ReplicaStatus, Rollout,
};
use plimsoll_protocol::{Refusal, Reply};

/// A field of [`NodeStatus`]. Its number is its tag on the wire, and is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Replica = 0,
    Health = 1,
    Code = 2,
    Groups = 3,
    Process = 4,
    Builds = 5,
    Healing = 6,
    Uptime = 7,
    LongRuns = 8,
    Figures = 9,
    Panics = 10,
}

impl Part {
    pub(crate) const ALL: [Self; 11] = [
        Self::Replica,
        Self::Health,
        Self::Code,
        Self::Groups,
        Self::Process,
        Self::Builds,
        Self::Healing,
        Self::Uptime,
        Self::LongRuns,
        Self::Figures,
        Self::Panics,
    ];

    fn tag(self) -> u32 {
        self as u32
    }

    /// The call by which the replica answers this part; `None` if the process answers it.
    pub(super) fn call(self) -> Option<Call> {
        match self {
            Self::Replica => Some(Call::Inspect),
            Self::Health => Some(Call::Health),
            Self::Code => Some(Call::Code),
            Self::Groups => Some(Call::Groups),
            Self::Process | Self::Builds | Self::Healing | Self::Uptime | Self::LongRuns | Self::Figures => None,
            Self::Panics => None,
        }
    }
}

/// Asks a node for parts of its status.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct StatusQuery {
    /// One bit for each tag. A node ignores the bits of parts that it does not know.
    tags: u64,
    /// After this long the node answers without the parts that its replica still owes. With `None`
    /// it waits for them.
    replica_timeout: Option<Duration>,
}

impl StatusQuery {
    pub(crate) fn of(parts: &[Part]) -> Self {
        Self {
            tags: parts.iter().fold(0, |tags, part| tags | (1 << part.tag())),
            replica_timeout: None,
        }
    }

    pub(crate) fn with_replica_timeout(mut self, timeout: Duration) -> Self {
        self.replica_timeout = Some(timeout);
        self
    }

    pub(crate) fn parts(self) -> impl Iterator<Item = Part> {
        let is_wanted = move |part: &Part| self.tags & (1 << part.tag()) != 0;
        Part::ALL.into_iter().filter(is_wanted)
    }

    /// When to stop waiting for the replica, if it is asked now. A caller may send any timeout, and
    /// one beyond the range of the clock counts as none.
    pub(super) fn replica_deadline(self) -> Option<Instant> {
        Instant::now().checked_add(self.replica_timeout?)
    }
}

/// What a node says of itself. A part is absent if it was not asked for, if the node's release does
/// not know it, or because of `replica_error`.
///
/// Each part travels with its tag and its length, and a reader skips the tags that it does not
/// know. So a later release adds to the status with a new part, and leaves the encoding of the
/// existing ones alone.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeStatus {
    pub(crate) replica: Option<Box<ReplicaStatus>>,
    pub(crate) health: Option<Box<Health>>,
    pub(crate) code: Option<Box<CodeStatus>>,
    pub(crate) groups: Option<Vec<GroupLoad>>,
    pub(crate) process: Option<ProcessStatus>,
    pub(crate) builds: Option<Rollout>,
    pub(crate) healing: Option<HealingStatus>,
    pub(crate) uptime: Option<Duration>,
    /// The queries and dry runs that have been running for seconds.
    pub(crate) long_runs: Option<Vec<LongRun>>,
    /// The calls and times of the program's functions.
    pub(crate) figures: Option<Vec<Figures>>,
    /// The beginning of the id of each thunk's last logged panic.
    pub(crate) panics: Option<Vec<(ThunkId, String)>>,
    pub(crate) replica_error: Option<ReplicaError>,
}

/// Why a replica has not answered a part.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub(crate) enum ReplicaError {
    Refused(Refusal),
    /// It had stopped before it was asked.
    Stopped,
    /// It stopped while it was asked.
    Lost,
    TimedOut,
}

/// Where the status of a replica of this process comes from.
pub(crate) struct StatusSource<'a> {
    pub(crate) replica: &'a ReplicaHandle,
    /// The caller's channel to that replica.
    pub(crate) calls: &'a Calls,
    pub(crate) code: &'a Code,
    pub(crate) process: &'a Process,
    pub(crate) uptime: Duration,
}

impl StatusSource<'_> {
    pub(crate) async fn collect(&self, query: StatusQuery) -> NodeStatus {
        let deadline = query.replica_deadline();
        let mut status = NodeStatus::default();
        // All calls are sent before the first is awaited, so one turn of the replica answers them.
        let mut pending = Vec::new();
        for part in query.parts() {
            match part {
                Part::Replica | Part::Health | Part::Code | Part::Groups => {
                    pending.extend(part.call().map(|call| self.calls.send(call)));
                }
                Part::Process => status.process = Some(self.process.status()),
                Part::Builds => status.builds = Some(self.code.rollout().clone()),
                Part::Healing => status.healing = Some(self.calls.healing()),
                Part::Uptime => status.uptime = Some(self.uptime),
                Part::LongRuns => status.long_runs = Some(self.replica.pool.long_runs()),
                Part::Figures => status.figures = Some(self.code.figures()),
                Part::Panics => status.panics = Some(self.replica.panics.latest()),
            }
        }
        for sent in pending {
            match answer_by(deadline, sent).await {
                Ok(answer) => status.add_answer(answer),
                Err(error) => status.add_error(error),
            }
        }
        status
    }
}

async fn answer_by(
    deadline: Option<Instant>,
    sent: Result<oneshot::Receiver<Answer>, NotTaken>,
) -> Result<Answer, ReplicaError> {
    let answer = match sent {
        Ok(answer) => answer,
        Err(NotTaken::Refused(refusal)) => return Err(ReplicaError::Refused(refusal)),
        Err(NotTaken::Stopped) => return Err(ReplicaError::Stopped),
    };
    let answer = match deadline {
        Some(deadline) => timeout_at(deadline, answer).await.map_err(|_| ReplicaError::TimedOut)?,
        None => answer.await,
    };
    answer.map_err(|_| ReplicaError::Lost)
}

impl NodeStatus {
    /// Adds the replica's answer to the [call of a part](Part::call).
    pub(super) fn add_answer(&mut self, answer: Answer) {
        match answer {
            Answer::Inspected(replica) => self.replica = Some(replica),
            Answer::Health(health) => self.health = Some(health),
            Answer::Code(code) => self.code = Some(code),
            Answer::Groups(groups) => self.groups = Some(groups),
            Answer::Reply(Reply::Refused(refusal)) => self.add_error(ReplicaError::Refused(refusal)),
            // The replica has abandoned the call.
            _ => self.add_error(ReplicaError::Lost),
        }
    }

    /// Keeps the first error, since later ones usually follow from it.
    pub(super) fn add_error(&mut self, error: ReplicaError) {
        self.replica_error.get_or_insert(error);
    }

    /// The replica's answer to the one call for which this status was requested.
    pub(super) fn into_answer(self) -> Result<Answer, ReplicaError> {
        let answer = (self.replica.map(Answer::Inspected))
            .or(self.health.map(Answer::Health))
            .or(self.code.map(Answer::Code))
            .or(self.groups.map(Answer::Groups));
        answer.ok_or(self.replica_error.unwrap_or(ReplicaError::Lost))
    }

    fn encode_part(&self, part: Part) -> Option<Vec<u8>> {
        match part {
            Part::Replica => self.replica.as_ref().map(part_bytes),
            Part::Health => self.health.as_ref().map(part_bytes),
            Part::Code => self.code.as_ref().map(part_bytes),
            Part::Groups => self.groups.as_ref().map(part_bytes),
            Part::Process => self.process.as_ref().map(part_bytes),
            Part::Builds => self.builds.as_ref().map(part_bytes),
            Part::Healing => self.healing.as_ref().map(part_bytes),
            Part::Uptime => self.uptime.as_ref().map(part_bytes),
            Part::LongRuns => self.long_runs.as_ref().map(part_bytes),
            Part::Figures => self.figures.as_ref().map(part_bytes),
            Part::Panics => self.panics.as_ref().map(part_bytes),
        }
    }

    fn decode_part(&mut self, part: Part, bytes: &[u8]) -> Result<(), plimsoll_core::codec::DecodeError> {
        match part {
            Part::Replica => self.replica = Some(decode_plain(bytes)?),
            Part::Health => self.health = Some(decode_plain(bytes)?),
            Part::Code => self.code = Some(decode_plain(bytes)?),
            Part::Groups => self.groups = Some(decode_plain(bytes)?),
            Part::Process => self.process = Some(decode_plain(bytes)?),
            Part::Builds => self.builds = Some(decode_plain(bytes)?),
            Part::Healing => self.healing = Some(decode_plain(bytes)?),
            Part::Uptime => self.uptime = Some(decode_plain(bytes)?),
            Part::LongRuns => self.long_runs = Some(decode_plain(bytes)?),
            Part::Figures => self.figures = Some(decode_plain(bytes)?),
            Part::Panics => self.panics = Some(decode_plain(bytes)?),
        }
        Ok(())
    }
}

fn part_bytes<T: Encode>(part: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_plain(part, &mut bytes);
    bytes
}

/// A [`NodeStatus`] as it travels.
#[derive(Encode, Decode)]
struct TaggedStatus {
    /// The tag and the encoding of each part.
    parts: Vec<(u32, Vec<u8>)>,
    replica_error: Option<ReplicaError>,
}

impl Encode for NodeStatus {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let with_tag = |part: Part| Some((part.tag(), self.encode_part(part)?));
        let tagged = TaggedStatus {
            parts: Part::ALL.into_iter().filter_map(with_tag).collect(),
            replica_error: self.replica_error.clone(),
        };
        tagged.encode(encoder)
    }
}

impl<Context> Decode<Context> for NodeStatus {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let TaggedStatus { parts, replica_error } = TaggedStatus::decode(decoder)?;
        let mut status = Self {
            replica_error,
            ..Self::default()
        };
        for (tag, bytes) in parts {
            let Some(part) = Part::ALL.into_iter().find(|part| part.tag() == tag) else {
                // A later release has added this part.
                continue;
            };
            let decoded = status.decode_part(part, &bytes);
            decoded.map_err(|error| DecodeError::OtherString(format!("status part {part:?}: {error}")))?;
        }
        Ok(status)
    }
}

bincode::impl_borrow_decode!(NodeStatus);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::mail::inbox::inbox;
    use plimsoll_core::id::NodeId;
    use plimsoll_core::thunk::Registry;

    const UPTIME: Duration = Duration::from_secs(7);

    async fn collect(replica: &ReplicaHandle, query: StatusQuery) -> NodeStatus {
        let source = StatusSource {
            replica,
            calls: &replica.calls,
            code: &Code::new(Registry::with_builtins()),
            process: &Process::default(),
            uptime: UPTIME,
        };
        source.collect(query).await
    }

    #[test]
    fn a_part_of_a_later_release_is_skipped() {
        let sent = TaggedStatus {
            parts: vec![
                (Part::Groups.tag(), vec![0]),
                (40, vec![0xff; 300]),
                (Part::Uptime.tag(), part_bytes(&UPTIME)),
            ],
            replica_error: None,
        };
        let status: NodeStatus = decode_plain(&part_bytes(&sent)).expect("unknown parts are no error");
        assert_eq!(status.groups, Some(Vec::new()));
        assert_eq!(status.uptime, Some(UPTIME));
    }

    #[test]
    fn a_known_part_that_is_malformed_is_an_error() {
        let sent = TaggedStatus {
            parts: vec![(Part::Uptime.tag(), vec![7])],
            replica_error: None,
        };
        assert!(decode_plain::<NodeStatus>(&part_bytes(&sent)).is_err());
    }

    #[tokio::test]
    async fn a_node_ignores_the_parts_of_a_query_that_it_does_not_know() {
        let (replica, _inbox) = inbox(NodeId::new(1), 1);
        let mut query = StatusQuery::of(&[Part::Uptime]).with_replica_timeout(Duration::MAX);
        query.tags |= 1 << 40;
        let status = collect(&replica, query).await;
        assert_eq!(part_bytes(&status), [1, 7, 2, 7, 0, 0]);
    }

    #[tokio::test]
    async fn the_process_answers_its_parts_while_the_replica_hangs() {
        let (replica, _unread_inbox) = inbox(NodeId::new(1), 1);
        let query = StatusQuery::of(&Part::ALL).with_replica_timeout(Duration::from_millis(10));
        let status = collect(&replica, query).await;
        assert_eq!(status.replica_error, Some(ReplicaError::TimedOut));
        for part in Part::ALL {
            assert_eq!(status.encode_part(part).is_some(), part.call().is_none(), "{part:?}");
        }
    }

    #[tokio::test]
    async fn the_process_answers_its_parts_after_the_replica_has_stopped() {
        let (replica, inbox) = inbox(NodeId::new(1), 1);
        drop(inbox);
        let status = collect(&replica, StatusQuery::of(&Part::ALL)).await;
        assert_eq!(status.replica_error, Some(ReplicaError::Stopped));
        assert_eq!(status.uptime, Some(UPTIME));
    }
}
