//! Dry runs over groups that may be elsewhere. A [`Trial`] goes back and forth between the reader,
//! which runs its thunk, and the host, which gathers the rows that the thunk has missed.

use std::collections::BTreeMap;

use crate::engine::call::{Answer, Caller, DryRunResult, Tried};
use crate::engine::context::Context;
use crate::engine::messages::{Effect, Question};
use crate::engine::quota::ledger::{AnswerLedger, HeldBytes};
use crate::engine::state::dry_run::DryRunRequest;
use crate::engine::state::pages::{merged, refused};
use crate::engine::state::trial::Trial;
use crate::executor::SnapshotError;
use plimsoll_core::groups::Values;
use plimsoll_core::id::{Epoch, GroupId, RequestId};
use plimsoll_core::maps::IntoMap;
use plimsoll_core::time::{Hlc, Now};
use plimsoll_core::transaction::Footprint;
use plimsoll_protocol::host::HostInput;
use plimsoll_protocol::{Query, Reply};

/// Smaller dry runs are bounded by their number.
const LARGE_BYTES: usize = 16 << 10;

/// Who waits for a trial.
#[derive(Debug)]
pub(crate) enum Asker<C> {
    Caller(C),
    /// The transaction of this request, for its claims.
    Claims(RequestId),
}

/// The snapshot and result of a trial, or the answer that says why it has none.
pub(crate) type Ended<C> = (Asker<C>, Result<(Hlc, Tried), Answer>);

#[derive(Debug)]
pub(crate) struct Trials<C> {
    /// By the request under which each is at the host or at the reader.
    open: BTreeMap<RequestId, Open<C>>,
}

#[derive(Debug)]
struct Open<C> {
    asker: Asker<C>,
    /// `None` while the reader has it.
    trial: Option<Box<Trial>>,
    bytes: usize,
}

impl<C: Caller> Trials<C> {
    pub(crate) fn new() -> Self {
        Self { open: BTreeMap::new() }
    }

    /// How many trials callers have asked for.
    pub(crate) fn calls_open(&self) -> usize {
        let is_call = |open: &&Open<C>| matches!(open.asker, Asker::Caller(_));
        self.open.values().filter(is_call).count()
    }

    /// Begins a dry run at a snapshot.
    pub(crate) fn begin(
        &mut self,
        cx: &mut Context,
        asker: Asker<C>,
        (at, request): (Hlc, DryRunRequest),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let is_up = |(group, _): &(GroupId, _)| cx.host.is_available(*group, &cx.root, now.monotonic);
        let near = cx.host.nodes().filter(is_up).min_by_key(|(_, node)| !node.is_member());
        let near = near.map_or(GroupId::FIRST, |(group, _)| group);
        let mut trial = Trial::new((at, request), near, groups_at(cx, at, now), cx.host.layout().map());
        if matches!(asker, Asker::Claims(_)) {
            trial.is_of_engine = true;
            trial.advises_at = Some(Hlc::from_unix_millis(cx.root.time(now).unix_millis()).max(at));
        }
        let ended = self.advance(cx, asker, trial, effects);
        assert!(ended.is_none(), "a trial that has not run has exceeded no limit");
    }

    /// Takes the rows that the host has gathered for a trial.
    pub(crate) fn on_gathered(
        &mut self,
        cx: &mut Context,
        answers: &AnswerLedger,
        (request, at, query): (RequestId, Hlc, Query),
        values: Result<Values, SnapshotError>,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<Ended<C>> {
        let Open { asker, trial, .. } = self.open.remove(&request).expect("the request is a trial's");
        let mut trial = trial.expect("rows are gathered only between two runs");
        let (page, bytes) = match values {
            Ok(values) => merged(at, &query, &values, usize::MAX),
            Err(error) => return Some((asker, Err(Answer::Tried(Err(error), HeldBytes::default())))),
        };
        // The trial itself does not count, so that one may always have what it needs.
        let held: usize = self.open.values().map(|other| other.bytes).sum();
        if trial.bytes + bytes >= LARGE_BYTES && held > answers.bytes_max() {
            return Some((asker, Err(refused(answers))));
        }
        trial.add(query, (page, bytes));
        // A group here may have come to the snapshot meanwhile, and can then name the active build.
        if !trial.is_of_engine && cx.registry.build().is_some() {
            trial.set_here(groups_at(cx, trial.at, now));
        }
        self.advance(cx, asker, trial, effects)
    }

    /// The host will not gather the rows. Returns `None` if the request is no trial's.
    pub(crate) fn on_refused(&mut self, request: RequestId, reply: Reply) -> Option<Ended<C>> {
        Some((self.open.remove(&request)?.asker, Err(Answer::Reply(reply))))
    }

    /// Takes a trial back from the reader.
    pub(crate) fn on_run(
        &mut self,
        cx: &mut Context,
        request: RequestId,
        mut trial: Box<Trial>,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<Ended<C>> {
        let Some(Open { asker, trial: None, .. }) = self.open.remove(&request) else {
            unreachable!("the asker waits while its trial runs")
        };
        trial.set_here(groups_at(cx, trial.at, now));
        match trial.result.take() {
            Some(Ok(tried)) => Some((asker, Ok((trial.at, tried)))),
            Some(Err(refusal)) => Some((asker, Err(Answer::Reply(Reply::Refused(refusal))))),
            None => self.advance(cx, asker, trial, effects),
        }
    }

    /// Fetches what a trial has missed, or else has it run.
    fn advance(
        &mut self,
        cx: &mut Context,
        asker: Asker<C>,
        mut trial: Box<Trial>,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<Ended<C>> {
        if matches!(&asker, Asker::Caller(caller) if caller.is_gone()) {
            return None;
        }
        let query = match trial.take_missed() {
            Ok(query) => query,
            Err(refusal) => return Some((asker, Err(Answer::Reply(Reply::Refused(refusal))))),
        };
        let (request, bytes) = (cx.next_request(), trial.bytes);
        let trial = if query.parts() == 0 {
            effects.push(Effect::Try(Question::Trial(request, trial)));
            None
        } else {
            let evaluated = |_| cx.host.evaluated(cx.host.layout().map().read_by(&query));
            let at = trial.at.max(trial.advises_at.and_then(evaluated).unwrap_or_default());
            cx.inputs.push(HostInput::Gather { request, at, query });
            Some(trial)
        };
        self.open.insert(request, Open { asker, trial, bytes });
        None
    }
}

/// The keys that a trial has touched.
pub(crate) fn touched((_, tried): (Hlc, Tried)) -> Footprint {
    let run = tried.and_then(DryRunResult::into_thunk);
    run.map(|run| run.found).unwrap_or_default()
}

/// The groups whose replicas here can be read at `at`, with their epochs and bounds.
fn groups_at(cx: &Context, at: Hlc, now: Now) -> BTreeMap<GroupId, (Epoch, Hlc)> {
    let nodes = cx.host.nodes();
    nodes
        .filter(|(group, node)| cx.host.has_applied(*group, at) && node.check_answers(now.monotonic).is_ok())
        .map(|(group, node)| (group, (node.membership().epoch, node.evaluated())))
        .into_map()
}
