//! Replays the logs of all groups together, in timestamp order (P-5).
//!
//! Each group goes on from the versions of one source, and a group that is further ahead answers
//! from the contributions that it has kept. A record that a participant lacks is void, as long as a
//! majority of that group is among the sources. Otherwise it may have been acknowledged, and the
//! group gets it from the log of a partner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::results::{Executable, Executor, Results, Unreplayed};
use super::sources::{Cut, RebuildError, Source, Sources};
use super::states::{FLUSH_BYTES, Gathered, Workspace, bound, flush, open_copy, raise};
use crate::executor::{Computed, Participant};
use crate::replica::{DiskState, ReplicaState};
use plimsoll_core::groups::{Forget, Given, GroupSet, Layout, Note, Route};
use plimsoll_core::handoff::Batch;
use plimsoll_core::id::GroupId;
use plimsoll_core::maps::IntoMap;
use plimsoll_core::quorum::majority;
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::{Effects, Registry, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Footprint, Outcome, Record, Transaction};
use plimsoll_protocol::Recovered;
use plimsoll_protocol::decree::Decree;

/// The replica of a group that is being rebuilt.
struct Group<'a> {
    source: &'a Source,
    state: DiskState,
    participant: Participant,
    /// The bound of the source's versions.
    began: Hlc,
    log: Recovered,
    /// Whether the sources have every record that was acknowledged.
    has_majority: bool,
    damage: Option<Cut>,
}

type Groups<'a> = BTreeMap<GroupId, Group<'a>>;

impl<'a> Group<'a> {
    fn given(&self, at: Timestamp) -> Option<Given> {
        Some(self.participant.answer(self.state.executor(), &[at]).pop()?.1)
    }

    /// Copies the versions of the first source to which the logs of the others reach back.
    fn open(
        sources: &'a Sources,
        (id, layout): (GroupId, &Arc<Layout>),
        workspace: &dyn Workspace,
        registry: &Arc<Registry>,
    ) -> Result<Self, RebuildError> {
        let (log, number) = (sources.log(id), id.number());
        let members = log.members().unwrap_or(layout.members(id));
        let is_member = |source: &Source| members.contains(&source.node);
        let mut holders = Vec::from_iter(sources.all().iter().filter(|source| source.holds(id)));
        // A learner that has no snapshot yet would pass for an empty group.
        holders.retain(|source| is_member(source) || !source.recovered.is_new(id));
        holders.sort_by_key(|source| (source.has_diverged(id), !is_member(source)));
        let voters = BTreeSet::from_iter(
            holders
                .iter()
                .filter(|source| is_member(source))
                .map(|source| source.node),
        );
        let has_majority = voters.len() >= majority(members.len());
        let covered = holders
            .iter()
            .map(|source| source.recovered.of(id).highest_covered())
            .max();
        for source in holders {
            let state = open_copy(workspace, source, id, registry)?;
            if Some(state.flushed()) >= covered {
                return Ok(Self {
                    source,
                    began: state.flushed(),
                    damage: sources.damage((id, members), state.flushed())?,
                    state,
                    participant: Participant::new(id, Arc::clone(layout)),
                    log,
                    has_majority,
                });
            }
        }
        Err(sources.kept().fault(format!("no directory that was given has all of group {number}, which is stored on {members:?}; give `plimsoll rebuild` \
             the directories of all surviving nodes, or restore a backup")))
    }
}

/// Puts the groups together in the workspace, which has the root group's versions.
pub(super) fn gather(
    sources: &Sources,
    mut root: DiskState,
    workspace: &dyn Workspace,
    program: Executable<'_>,
) -> Result<Gathered, RebuildError> {
    let kept = sources.kept();
    let layout = Arc::new(match (&kept.layout, root.executor().group_map()) {
        (Some(layout), _) => layout.clone(),
        (None, Some(map)) => {
            Layout::new(map, |_| kept.members().to_vec()).map_err(|error| kept.fault(error.to_string()))?
        }
        (None, None) => {
            return Err(kept.fault("it has never stored the map of its groups; open it and shut it down first"));
        }
    });
    // Only fronts store the map, and the new ones all begin with these versions.
    if root.executor().group_map().is_none() {
        let batch = bound(root.flushed().next());
        let mut run = root.executor().begin(&batch);
        root.apply(&mut run, Computed::of_map(layout.map(), root.flushed()));
        root.finish(run)?;
        flush(&mut root, 0)?;
    }
    let tenures = sources.log(GroupId::ROOT);
    let layout = layout.after(tenures.decrees().filter_map(Decree::seating));
    let open = |id| Ok((id, Group::open(sources, (id, &layout), workspace, program.registry)?));
    let mut groups = layout
        .map()
        .all()
        .iter()
        .map(open)
        .collect::<Result<Groups<'_>, RebuildError>>()?;
    let lowest = groups.values().map(|group| group.began).min().unwrap_or_default();
    let mut results = Results::of(
        sources,
        &Vec::from_iter(groups.values().map(|group| group.source)),
        program,
        lowest,
    )?;
    let mut records = BTreeMap::<_, (_, GroupSet)>::new();
    for (id, group) in &groups {
        for (at, record) in group.log.records(GroupId::ROOT) {
            let seating = Decree::seating_at(tenures.decrees(), at.hlc);
            let is_void = is_cut_off(&tenures, at) || layout.voids(at.hlc, seating, &record.transaction);
            if at.hlc > lowest && !is_void && Forget::of(&record.transaction).is_none() {
                let (_, holders) = records.entry(at).or_insert((Arc::clone(record), GroupSet::default()));
                *holders = holders.with(*id);
            }
        }
    }
    let damage = groups.values().filter_map(|group| group.damage.clone());
    let mut cut = damage.chain(first_hole(sources, &groups)?).min();
    let mut gathered = Gathered {
        without_majority: groups
            .iter()
            .filter(|(_, group)| !group.has_majority)
            .map(|(id, _)| id.number())
            .collect(),
        ..Gathered::default()
    };
    let (mut last, bytes) = (lowest, FLUSH_BYTES / groups.len() as u64);
    for (at, (record, holders)) in records {
        let route = Route::of(&record.transaction, layout.at(at.hlc).map());
        if cut.as_ref().is_none_or(|cut| at.hlc <= cut.after) {
            if at.hlc > last {
                groups
                    .values_mut()
                    .try_for_each(|group| raise(&mut group.state, last, bytes))?;
            }
            last = at.hlc;
            let Err(unreplayed) = replay(
                &mut groups,
                (at, &record),
                (route, holders),
                &mut results,
                &mut gathered,
            ) else {
                continue;
            };
            let (after, why) = (at.hlc.prev(), unreplayed.reason_to_stop()?);
            cut = Some(Cut { after, why });
        }
        // Groups flush at different times, so some may have stored what the others now leave out.
        let stored = route
            .participants
            .iter()
            .filter(|id| groups[id].began >= at.hlc)
            .count();
        if stored < route.participants.len() {
            gathered.left_out += 1;
            gathered.torn.extend((stored > 0).then_some(record.transaction.id));
        }
    }
    gathered.cut_short = cut.map(|cut| cut.why);
    let end = groups
        .values()
        .map(|group| group.began)
        .fold(last.max(root.flushed()), Hlc::max);
    gathered.states = groups.into_iter().map(|(id, group)| (id, group.state)).into_map();
    gathered.states.insert(GroupId::ROOT, root);
    for state in gathered.states.values_mut() {
        raise(state, end, 0)?;
    }
    Ok(gathered)
}

/// Applies a record in the groups that have not flushed it. `holders` have it in their logs.
fn replay(
    groups: &mut Groups<'_>,
    (at, record): (Timestamp, &Arc<Record>),
    (route, holders): (Route, GroupSet),
    results: &mut Results<'_>,
    gathered: &mut Gathered,
) -> Result<(), Unreplayed> {
    let may_have_lost = |group: &Group<'_>| !group.has_majority && !is_cut_off(&group.log, at);
    let due = route.participants.iter().filter(|id| groups[id].began < at.hlc);
    let due: GroupSet = due
        .filter(|id| holders.contains(*id) || may_have_lost(&groups[id]))
        .collect();
    let is_supplied = due.iter().any(|id| !holders.contains(id));
    let is_apart = |group: &Group<'_>| {
        route
            .participants
            .iter()
            .any(|id| groups[&id].source.number != group.source.number)
    };
    if is_supplied
        || due
            .iter()
            .any(|id| may_have_lost(&groups[&id]) && is_apart(&groups[&id]))
    {
        results.distrust();
    }
    let batch = Batch {
        records: vec![(at, Arc::clone(record))],
        upto: at.hlc,
    };
    // All groups get the same effects, even of a thunk that is not deterministic.
    let mut effects = None;
    let is_whole = apply(groups, due, &batch, |executor, transaction, view| {
        let found = effects
            .take()
            .unwrap_or_else(|| results.effects(executor, at, transaction, view));
        // The runner has to fetch first.
        effects = (!view.is_abandoned()).then_some(found);
        effects.as_ref()?.as_ref().ok().cloned()
    });
    // A runner that has flushed gives the result that it has kept, whatever its partners have lost
    // since.
    let is_unfounded = route
        .evaluators
        .iter()
        .filter(|id| due.contains(*id) && may_have_lost(&groups[id]))
        .any(|id| {
            let mut kept = route
                .evaluators
                .iter()
                .filter(|id| !due.contains(*id))
                .filter_map(|id| groups[&id].given(at));
            groups[&id]
                .given(at)
                .is_some_and(|own| kept.any(|word| rests_on_other(&word, (id, &own), &record.transaction.footprint)))
        });
    let is_flushed = route.evaluators.iter().any(|id| groups[&id].began >= at.hlc);
    let may_differ = effects
        .transpose()?
        .filter(|effects| !is_overtaken_switch(effects))
        .is_some_and(|effects| match results.in_any_journal(at) {
            _ if results.is_changed(at, &record.transaction) => is_supplied,
            Some(before) => is_flushed && before != effects,
            None => is_flushed && is_supplied,
        });
    gathered
        .torn
        .extend((may_differ || !is_whole || is_unfounded).then_some(record.transaction.id));
    gathered.replayed += u64::from(!due.is_empty());
    Ok(())
}

/// Several nodes may submit a switch. All but the first abort by the catalog, in any program.
fn is_overtaken_switch(effects: &Effects) -> bool {
    matches!(&effects.outcome, Outcome::Aborted(Abort::Stale { keys, .. }) if *keys == [Active::key()])
}

/// Lets the `due` groups exchange their contributions to one record, and apply it. Returns whether
/// they have got all that they needed.
fn apply(
    groups: &mut Groups<'_>,
    due: GroupSet,
    batch: &Batch,
    mut run: impl FnMut(&Executor, &Transaction, &dyn View) -> Option<Effects>,
) -> bool {
    let (at, mut is_whole) = (batch.records[0].0, true);
    for (_, group) in groups.iter_mut().filter(|(id, _)| due.contains(**id)) {
        group.participant.add(batch, &[]);
    }
    // After a whole round without news, a group that has flushed lacks what the thunk now reads.
    let mut idle = 0;
    for id in due.iter().cycle() {
        if idle > 2 * due.len() || due.iter().all(|id| groups[&id].participant.first().is_none()) {
            break;
        }
        let ask = |giver| Some((giver, groups[&giver].given(at)?));
        let answers = Vec::from_iter(groups[&id].participant.awaited(at).iter().filter_map(ask));
        let Group { participant, state, .. } = groups.get_mut(&id).expect("every group is open");
        for (giver, given) in answers {
            let is_lost = given == Given::Forgotten || idle >= due.len() && !due.contains(giver);
            is_whole &= !is_lost;
            participant.receive(giver, at, if is_lost { Given::Absent } else { given });
        }
        let executor = state.executor();
        if let Some(computed) = participant.next_by(executor, |_, transaction, view| run(executor, transaction, view)) {
            state.apply(&mut state.executor().begin(&bound(at.hlc)), computed);
        }
        drop(participant.take_ended());
        idle = if participant.take_gifts().is_empty() {
            idle + 1
        } else {
            0
        };
    }
    is_whole
}

/// The bound behind which some group would be replayed across a hole. All groups stop there.
fn first_hole(sources: &Sources, groups: &Groups<'_>) -> Result<Option<Cut>, RebuildError> {
    let holes = groups
        .iter()
        .filter(|(_, group)| !group.has_majority)
        .filter_map(|(id, group)| {
            let (whole, node) = sources.hole(*id, group.began)?;
            group
                .log
                .records(GroupId::ROOT)
                .any(|(at, record)| at.hlc > whole && Forget::of(&record.transaction).is_none())
                .then_some((whole, node, id))
        });
    match holes.min() {
        Some((whole, node, id)) if groups.values().any(|group| group.began > whole) => {
            let number = id.number();
            Err(groups[id].source.fault(format!(
                "its log of group {number} has a hole: it lacks the transactions that {node} issued after {whole}, \
                 and other groups have gone on; give the directory of another member of that group too, or restore \
                 a backup"
            )))
        }
        hole => Ok(hole.map(|(whole, ..)| Cut::at_hole(whole))),
    }
}

/// Whether the decrees in a log make a record at this timestamp void.
fn is_cut_off(log: &Recovered, at: Timestamp) -> bool {
    let end = log.decrees().find(|decree| decree.start >= at.hlc);
    let is_unseated = || {
        log.decrees()
            .last()
            .is_some_and(|last| !last.membership().is_coordinator(at.node))
    };
    end.map_or_else(is_unseated, |end| at.hlc > end.cut_of(at.node))
}

/// Whether `word` is the result of a runner that may have had other values of `partner` than
/// `given`.
fn rests_on_other(word: &Given, (partner, given): (GroupId, &Given), footprint: &Footprint) -> bool {
    matches!(word.note(), Some(Note::Ran(ran)) if !ran.inputs.contains(&(partner, given.hash_of(footprint))))
}
