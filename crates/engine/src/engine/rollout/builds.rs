//! Which build the engine takes for the active one: it stamps calls, switches, and reports.
//!
//! None of this is needed for safety. A call that names the wrong build is void, and each switch
//! checks the one before it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bincode::{Decode, Encode};

use super::takeover::{Takeover, may_declare_tables};
use super::trusting::Trusting;
use crate::engine::context::Context;
use crate::engine::messages::{Effect, RowCheck};
use crate::engine::peer::PeerMessage;
use plimsoll_core::codec::plain_value;
use plimsoll_core::groups::Rule;
use plimsoll_core::groups::implied::lacking_rules;
use plimsoll_core::id::NodeId;
use plimsoll_core::maps::IntoMap;
use plimsoll_core::quorum::majority;
use plimsoll_core::record::Submitted;
use plimsoll_core::record::stamp;
use plimsoll_core::thunk::build::{self, Active, Build};
use plimsoll_core::thunk::job::MAINTENANCE_PREFIX;
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_core::transaction::{Abort, Footprint, Outcome, Settlement, ThunkId, Transaction};
use plimsoll_protocol::host::HostInput;
use plimsoll_protocol::message::DeclaredBuild;
use plimsoll_protocol::node::{Node, Standing};
use plimsoll_protocol::{Doubt, Input, Refusal, Reply};

pub(super) const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How much later each further node of a build tries to switch.
const STAGGER: Duration = Duration::from_millis(300);
/// The pause after a refused switch, since the rows that stand in its way may be corrected.
const REFUSED_FOR: Duration = Duration::from_secs(2);
/// How long a node waits for the declarations that have led to the last switch.
const DECLARATIONS_WITHIN: Duration = Duration::from_secs(5);
const ANNOUNCE_EVERY: Duration = Duration::from_millis(100);

/// What a node knows of the builds in its cluster.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Rollout {
    /// Its own build.
    pub own: Option<Build>,
    /// `None` before the first switch.
    pub active: Option<Arc<Active>>,
    /// What each member has declared last.
    pub members: BTreeMap<NodeId, Option<Build>>,
    /// The fewest members of the active build that run in any group.
    pub evaluators: usize,
    /// Whether in some group no majority has the active build, running or not.
    pub is_minority: bool,
    /// How many records of each thunk that it has issued needed wider claims.
    pub misses: BTreeMap<String, u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Builds {
    /// How many switches this node has declared as applied.
    declared: u32,
    look_at: Monotonic,
    announce_at: Monotonic,
    /// When to submit the switch to this build; `None` unless one is due.
    switch_at: Option<Monotonic>,
    is_switching: bool,
    rules: Rules,
    /// Why the last switch to this build was refused.
    refusal: Option<String>,
    /// The last check, if the program needs one before a switch.
    pub(crate) row_check: Option<RowCheck>,
    /// When this node last had others issue its calls.
    forwarded_at: Option<Monotonic>,
    pub(crate) trusting: Trusting,
    pub(super) takeover: Takeover,
    /// The copy of the rollout that other threads read.
    pub(crate) shown: Arc<Mutex<Rollout>>,
}

/// How far the late rules for the tables of a switch have come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Rules {
    #[default]
    Untried,
    UnderWay,
    Tried,
}

/// What a node does next to make its build the active one.
#[derive(Debug)]
pub(crate) enum SwitchStep {
    /// Add these sets of rules, before anything is written in their ranges.
    Place(Vec<Vec<Rule>>),
    Submit(Box<Transaction>),
}

impl Builds {
    pub(super) fn wake_at(&self) -> Monotonic {
        self.switch_at.map_or(Monotonic::NEVER, |_| self.look_at)
    }

    /// Puts a transaction under the rules of evaluation, and names the build that runs it. Without
    /// one, each replica would run the program's call with its own code, so that is refused.
    pub(crate) fn stamp(&self, cx: &Context, transaction: &mut Transaction) -> Result<(), Refusal> {
        stamp(transaction, cx.level());
        let call = &transaction.call;
        let Some(build) = cx.registry.build().or(cx.active_build()) else {
            return Ok(());
        };
        if !call.is_switch() && !call.is_of_program() {
            return Ok(());
        }
        if cx.active.is_none() && !call.is_switch() {
            let may_become_active =
                self.switch_at.is_some() || !cx.root.has_mixed_builds() || may_serve_alone(cx, build);
            if !may_become_active || !cx.origin.marks_every_call() {
                return Err(lack_of_build(cx, may_become_active));
            }
        }
        transaction.header.content = Some(cx.registry.content_by_name(call).unwrap_or_else(|| call.content()));
        transaction.header.build = Some(build);
        Ok(())
    }

    /// The reply to a call that was made at `since`. If it was void, its handle submits it again.
    pub(crate) fn unless_void(&self, reply: Reply, node: NodeId, since: Monotonic) -> Reply {
        let abort = match reply {
            Reply::Settled(Settlement {
                outcome: Outcome::Aborted(abort),
                ..
            }) if abort.is_void() => abort,
            reply => return reply,
        };
        match abort {
            // A second coordinator may yet issue it.
            _ if self.forwarded_at >= Some(since) => Reply::Unknown(Doubt::Behind { node }),
            Abort::Void { index: Some(index), .. } => Reply::Refused(Refusal::IndexBuilding { index }),
            _ => Reply::Refused(Refusal::Behind { node }),
        }
    }

    /// What the node declares to its peers.
    pub(crate) fn declaration(&self, cx: &Context) -> HostInput {
        let switches = self.declared;
        let build = cx.registry.build().map(|build| DeclaredBuild { build, switches });
        let mut thunks = Vec::from_iter(cx.registry.ids().cloned());
        thunks.sort();
        HostInput::Node(Input::Declare { thunks, build })
    }

    /// Takes what the worker has published since the last call, if anything.
    pub(crate) fn on_applied(&mut self, cx: &mut Context) {
        let Some(applied) = cx.findings.take_applied() else {
            return;
        };
        if applied.active != cx.applied.active {
            for active in applied.active.values() {
                self.learn(cx, Arc::clone(active));
            }
            self.look_at = Monotonic(0);
        }
        cx.host
            .note_switched(&mut cx.root, |group| applied.active.contains_key(&group));
        cx.applied = applied;
    }

    /// Takes a peer's word of a switch, which a node that holds no group would never apply.
    pub(crate) fn on_announced(&mut self, cx: &mut Context, from: NodeId, active: Arc<Active>) {
        if cx.root.all_members().contains(&from) {
            self.learn(cx, active);
        }
    }

    fn learn(&mut self, cx: &mut Context, active: Arc<Active>) {
        if active.switches > cx.switches() {
            tracing::info!(build = %active.build, switches = active.switches, "this build is active");
            (cx.active, self.refusal, self.look_at) = (Some(active), None, Monotonic(0));
        }
    }

    /// Takes the reply to this node's switch.
    pub(crate) fn on_switched(&mut self, reply: &Reply, now: Monotonic) {
        assert!(self.is_switching, "only a switch that was submitted is answered");
        let pause = match reply {
            Reply::Settled(settlement) => match &settlement.outcome {
                Outcome::Committed(_) => STAGGER,
                Outcome::Aborted(Abort::Stale { .. } | Abort::Void { .. }) => LOOK_EVERY,
                Outcome::Aborted(abort) => {
                    self.note_refusal(abort.to_string());
                    REFUSED_FOR
                }
            },
            _ => LOOK_EVERY,
        };
        (self.is_switching, self.switch_at) = (false, Some(now.plus(pause)));
    }

    fn note_refusal(&mut self, why: String) {
        if self.refusal.is_none() {
            tracing::error!(why, "the switch to this build is refused");
        }
        self.refusal = Some(why);
    }

    /// Takes the reply to this node's late rules. The switch goes on whatever it is.
    pub(crate) fn on_placed(&mut self, reply: &Reply) {
        assert_eq!(
            self.rules,
            Rules::UnderWay,
            "only rules that were proposed are answered"
        );
        let why = match reply {
            Reply::Refused(refusal) => Some(refusal.to_string()),
            Reply::Unknown(_) => Some("the cluster did not decide in time".to_owned()),
            _ => None,
        };
        if let Some(why) = why {
            tracing::warn!(
                why,
                "a table or index is not stored by partition, so its transactions span groups"
            );
        }
        (self.rules, self.look_at) = (Rules::Tried, Monotonic(0));
    }

    /// Notes a step of the engine, and returns whether it is time for the periodic work.
    pub(super) fn on_step(&mut self, cx: &Context, now: Monotonic) -> bool {
        if !cx.root.membership().is_coordinator(cx.id()) {
            self.forwarded_at = Some(now);
        }
        let is_due = now >= self.look_at;
        if is_due {
            self.look_at = now.plus(LOOK_EVERY);
        }
        is_due
    }

    /// Declares how many switches all replicas here have applied, if that has changed.
    pub(super) fn declare_applied(&mut self, cx: &mut Context) {
        let applied = |(group, _)| cx.applied.active.get(&group).map_or(0, |active| active.switches);
        let applied = cx.owners().filter(|(_, node)| node.is_member()).map(applied).min();
        let applied = applied.unwrap_or(cx.switches());
        if std::mem::replace(&mut self.declared, applied) != applied {
            cx.inputs.push(self.declaration(cx));
        }
    }

    /// The next step of the switch to `own`, if it is this node's turn.
    pub(super) fn next_switch(&mut self, cx: &Context, own: Build, now: Now) -> Option<SwitchStep> {
        if self.rules == Rules::UnderWay {
            return None;
        }
        if !should_take_over(cx, self.takeover.is_due(cx), own, now.monotonic) {
            (self.switch_at, self.rules) = (None, Rules::Untried);
            return None;
        }
        let peers = cx.running(own, &cx.root.membership().members, now.monotonic);
        let rank = peers.filter(|node| cx.goes_first(*node, now.monotonic)).count();
        let due_at = *self.switch_at.get_or_insert(now.monotonic.plus(STAGGER * rank as u32));
        let due_at = due_at.plus(STAGGER * self.takeover.rank(cx, own, now.monotonic) as u32);
        let due_at = if may_be_outdated(cx, own) {
            due_at.plus(DECLARATIONS_WITHIN)
        } else {
            due_at
        };
        if self.is_switching || now.monotonic < due_at || !may_switch(cx, now.monotonic) {
            return None;
        }
        if let Some(check) = &self.row_check
            && (check.switches != cx.switches() || check.refusal.is_some())
        {
            if let Some(why) = check.refusal.clone() {
                self.note_refusal(why);
            }
            return None;
        }
        let layout = cx.host.layout();
        if self.rules == Rules::Untried && layout.seating().is_some() {
            let sets = lacking_rules(&cx.registry, layout.map());
            if !sets.is_empty() {
                self.rules = Rules::UnderWay;
                return Some(SwitchStep::Place(sets));
            }
        }
        self.is_switching = true;
        let seed = [cx.id().number().into(), now.wall.0, own.bits()].map(u64::to_le_bytes);
        let mut active = Active {
            build: own,
            switches: cx.switches() + 1,
            thunks: cx.registry.described(cx.active.as_deref()),
        };
        // The node's own declaration may still be waiting for its stamp.
        let all = cx.registry.ids();
        active.list_tables(all.filter(|thunk| thunk.name.starts_with(MAINTENANCE_PREFIX)));
        let id = cx.own_id(seed.as_flattened(), now);
        let call = Submitted::bare(build::switch(), plain_value(&active));
        let footprint = Footprint::new().write(Active::key());
        Some(SwitchStep::Submit(Box::new(Transaction::new(id, call, footprint))))
    }

    /// Tells the live members that have not applied the last switch of it.
    pub(super) fn announce<C>(&mut self, cx: &Context, now: Now, effects: &mut Vec<Effect<C>>) {
        let Some(active) = cx.active.as_ref().filter(|_| self.announce_at <= now.monotonic) else {
            return;
        };
        self.announce_at = now.monotonic.plus(ANNOUNCE_EVERY);
        for member in cx.root.all_members() {
            let lags = cx.root.switches_of(member).is_some_and(|count| count < active.switches);
            if member != cx.id() && lags && cx.health(member, now.monotonic).is_heard() {
                cx.send(member, PeerMessage::Active(Arc::clone(active)), now, effects);
            }
        }
    }

    /// Why the next node of a deploy must not be stopped yet, if so.
    pub(super) fn switching(&self, cx: &Context, now: Monotonic) -> Option<Standing> {
        let (own, active) = (cx.registry.build()?, cx.active.as_ref()?);
        let lags = |member: &&NodeId| cx.root.switches_of(**member) < Some(active.switches);
        let is_unconfirmed = |(_, node): (_, &Node)| {
            let members = &node.membership().members;
            members.len() - members.iter().filter(lags).count() < majority(members.len())
                && members
                    .iter()
                    .filter(lags)
                    .any(|member| cx.root.health(*member, now).is_heard())
        };
        let is_switching = match own == active.build {
            // The first switch replaces no build.
            true => active.switches > 1 && cx.owners().any(is_unconfirmed),
            // A takeover needs a majority that has waited for it. If the deploy went on meanwhile,
            // each restart would begin that wait anew.
            false => should_take_over(cx, self.takeover.is_pending(cx), own, now) || cx.root.awaits_builds(now),
        };
        is_switching.then(|| Standing::Switching {
            refusal: self.refusal.clone(),
        })
    }

    /// Brings the copy for other threads up to date.
    pub(super) fn show(&self, cx: &Context, now: Monotonic) {
        let (rollout, mut shown) = (Rollout::of(cx, now), self.shown());
        let misses = std::mem::take(&mut shown.misses);
        *shown = Rollout { misses, ..rollout };
    }

    /// Counts a record of this thunk that has needed wider claims.
    pub(crate) fn count_miss(&self, thunk: &ThunkId) {
        *self.shown().misses.entry(thunk.name.to_string()).or_default() += 1;
    }

    fn shown(&self) -> MutexGuard<'_, Rollout> {
        self.shown.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Rollout {
    /// Everything except the misses, which are counted in the copy that is shown.
    pub(crate) fn of(cx: &Context, now: Monotonic) -> Self {
        let groups = || cx.owners().map(|(_, node)| &node.membership().members);
        let evaluators = |members: &[NodeId], must_be_live: bool| {
            let counts =
                |member: &&NodeId| !cx.follows(**member) && (!must_be_live || cx.health(**member, now).is_healthy());
            members.iter().filter(counts).count()
        };
        let members = cx.root.all_members().into_iter();
        Self {
            own: cx.registry.build(),
            active: cx.active.clone(),
            members: members.map(|member| (member, cx.root.build_of(member))).into_map(),
            evaluators: groups()
                .map(|members| evaluators(members, true))
                .min()
                .unwrap_or_default(),
            is_minority: groups().any(|members| evaluators(members, false) < majority(members.len())),
            misses: BTreeMap::new(),
        }
    }
}

/// Whether `own` should become the active build. A member of which nothing is known counts for the
/// one that is active.
fn should_take_over(cx: &Context, is_vacant: bool, own: Build, now: Monotonic) -> bool {
    let active = cx.active_build();
    if active == Some(own) || !cx.root.is_member() {
        return false;
    }
    let members = cx.root.all_members();
    let count = |build| {
        let has_it = |member: &&NodeId| cx.root.build_of(**member).or(active) == Some(build);
        members.iter().filter(has_it).count()
    };
    let outnumbers = match active {
        Some(active) => count(own) > count(active),
        None => count(own) >= majority(members.len()) && cx.registry.has_program(),
    };
    let fills_vacancy = is_vacant && (active.is_some() || cx.registry.has_program());
    (outnumbers || fills_vacancy) && cx.can_serve(own, now) && may_declare_tables(cx, cx.id())
}

/// The refusal of a call before the first switch. Clients of every release wait for it to pass.
#[cold]
fn lack_of_build(cx: &Context, may_become_active: bool) -> Refusal {
    let mut reason = "no build of the program is active yet".to_owned();
    if !may_become_active {
        let mut others = cx.root.all_members();
        others.retain(|member| cx.root.build_of(*member) != cx.registry.build());
        let others = Vec::from_iter(others.iter().map(ToString::to_string)).join(", ");
        reason = format!(
            "{reason}, because this one lacks a member in some group: {others} run another executable, or compute \
             floating-point functions differently; run the same file on all nodes, or give them one `--build-name` \
             and, if their processors differ, `--any-processor`"
        );
    }
    Refusal::Unreachable { node: cx.id(), reason }
}

/// Whether a build can run calls although it has no majority.
fn may_serve_alone(cx: &Context, build: Build) -> bool {
    let has_it = |member: &NodeId| cx.root.build_of(*member) == Some(build);
    cx.owners()
        .all(|(_, node)| node.membership().members.iter().any(has_it))
}

/// Whether the count for `own` may rest on declarations that members have replaced. A node that was
/// cut off can learn of a switch before it learns who has changed builds, and would undo the
/// switch.
fn may_be_outdated(cx: &Context, own: Build) -> bool {
    let Some(active) = &cx.active else { return false };
    let declared = |member: NodeId| cx.root.build_of(member).zip(cx.root.switches_of(member));
    let others = cx.root.all_members().into_iter().filter(|member| *member != cx.id());
    let others = Vec::from_iter(others.filter_map(declared));
    let is_from_before = |(build, switches): &(Build, u32)| *build == own && *switches < active.switches;
    others.iter().any(is_from_before) && !others.contains(&(active.build, active.switches))
}

/// Whether a switch would be evaluated at once, or could else be voided. Any other switch would
/// leave a rollback waiting for this build.
fn may_switch(cx: &Context, now: Monotonic) -> bool {
    // Members that lost power together each doubt all records below their own last ceiling.
    let is_in_doubt = cx.start.has_doubt && now.since(cx.start.at) < cx.root.profile().ceiling_ahead;
    // A record from before the restart may wait for the active build.
    let backlog = cx.start.highest_record.max(cx.root.epoch_start());
    let has_passed = |(_, node): (_, &Node)| {
        node.others_evaluated().max(node.is_member().then(|| node.evaluated())) >= Some(backlog)
    };
    cx.root.is_settled_in(now)
        && (cx.active.is_none() && cx.start.highest_record == Hlc::ZERO || !is_in_doubt && cx.owners().all(has_passed))
}
