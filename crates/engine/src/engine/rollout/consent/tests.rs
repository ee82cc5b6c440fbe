//! The rules that the simulator seldom reaches, because another one mostly decides first.

use std::sync::Arc;

use super::*;
use crate::engine::messages::{Effect, Work};
use crate::engine::peer::{PeerMessage, ResultBound, ResultsWanted};
use crate::engine::rollout::following::Following;
use crate::engine::rollout::holding::Holding;
use crate::engine::rollout::release_journal;
use crate::engine::{Pipeline, Shape};
use crate::executor::{Decision, Journal, JournalCursor, Release, SerialExecutor, Source};
use crate::replica::Notes;
use crate::testing::at;
use crate::testing::{config, node};
use plimsoll_core::groups::{GroupMap, Layout};
use plimsoll_core::handoff::Batch;
use plimsoll_core::id::{Epoch, TransactionId};
use plimsoll_core::record::{Class, Skip, Submitted};
use plimsoll_core::thunk::build::{Active, Build};
use plimsoll_core::thunk::{Effects, Put, Registry};
use plimsoll_core::time::{Monotonic, Now, WallTime};
use plimsoll_core::transaction::{Abort, Content, Record, ThunkId, Transaction};
use plimsoll_protocol::config::Membership;
use plimsoll_protocol::decree::Ballot;
use plimsoll_protocol::decree::Decree;
use plimsoll_protocol::host::{Host, Restart};
use plimsoll_protocol::{Acceptor, LogEntry, Recovered};
use plimsoll_store::MemoryVersions;
use plimsoll_store::disk::SimulatedDisk;

const NOBODY: Trust = Trust::Nobody(GroupId::ROOT);
const NOW: Now = Now {
    wall: WallTime(0),
    monotonic: Monotonic(0),
};

/// The context of node 1, which has flushed up to `at(20)` and has the result of `at(9)`.
fn context(shape: Shape, log: Vec<LogEntry>) -> Context {
    let (recovered, flushed) = (
        Recovered::from_entries(log),
        [GroupId::ROOT, GroupId::FIRST].map(|group| (group, at(20).hlc)).into(),
    );
    let restart = Restart {
        recovered: &recovered,
        flushed: &flushed,
        now: Monotonic(0),
    };
    let (host, root) = match shape {
        Shape::Whole(first) => Host::undivided(config(node(1)), first, Some(restart)),
        Shape::Groups(layout) => Host::new(&config(node(1)), layout, Some(restart)),
    };
    let mut cx = Context::new(
        host,
        root,
        crate::legacy::origin::Origin::of(config(node(1)).genesis),
        Monotonic(0),
        Hlc::ZERO,
    );
    let notes = Notes::with_journal(Arc::new(SimulatedDisk::new(1)), Hlc::ZERO, None, Hlc::ZERO).unwrap();
    cx.pipeline = Arc::new(Pipeline::new(Arc::default(), notes));
    Arc::make_mut(&mut cx.registry).set_build(1);
    cx.journal().adopt([(at(9), "result".into())]);
    cx.journal().seal();
    cx
}

fn three() -> Membership {
    let nodes = [1, 2, 3].map(node).to_vec();
    Membership::new(Epoch::FIRST, nodes.clone(), nodes).unwrap()
}

/// The context after a decree at `at(40)` has replaced nodes 1 to 3 by these members.
fn with_new_members(members: &[u32]) -> Context {
    let (first, members) = (three(), Vec::from_iter(members.iter().copied().map(node)));
    let change = Decree {
        epoch: Epoch::FIRST.next(),
        cut: first.members.iter().map(|member| (*member, at(30).hlc)).collect(),
        start: at(40).hlc,
        coordinators: members.clone(),
        members,
        placement: first.placement.clone(),
        skipped: None,
    };
    context(Shape::Whole(first), vec![LogEntry::Decree(change)])
}

fn from(time: u64) -> Voiding {
    Voiding::From(at(time).hlc, Class::of(Build::of_hash(7), &Trust::All))
}

fn tidy(cx: &Context) {
    release_journal(cx, at(20).hlc, Hlc::MAX, Monotonic(0));
    cx.pipeline.notes().tidy_journal(at(20).hlc);
}

#[test]
fn a_result_is_claimed_behind_a_gap_and_after_the_journal_has_dropped_it() {
    let cx = context(Shape::Whole(three()), Vec::new());
    assert!(!consents_to(&cx, &from(5)) && consents_to(&cx, &from(10)) && consents_to(&cx, &Voiding::Record(at(5))));
    tidy(&cx);
    assert!(!cx.journal().may_hold(&[at(9)]));
    assert!(!consents_to(&cx, &Voiding::Record(at(9))) && consents_to(&cx, &from(10)));
}

#[test]
fn a_list_of_records_is_refused_if_any_of_them_has_a_result() {
    let cx = context(Shape::Whole(three()), Vec::new());
    let list = |times: [u64; 3]| Voiding::Records(times.map(at).into());
    assert!(consents_to(&cx, &list([5, 8, 12])));
    assert!(!consents_to(&cx, &list([5, 9, 12])));
    tidy(&cx);
    assert!(!consents_to(&cx, &list([5, 8, 12])));
}

/// Under load no request ever finds the journal as the last one left it.
#[test]
fn the_end_of_a_journal_is_told_with_its_last_results() {
    let (cx, mut effects) = (context(Shape::Whole(three()), Vec::new()), Vec::<Effect<()>>::new());
    let wanted = ResultsWanted {
        above: Hlc::ZERO,
        from: JournalCursor::default(),
        incarnation: cx.root.run(),
    };
    Following::default().on_wanted(&cx, (node(2), wanted), NOW, &mut effects);
    let sent = Vec::from_iter(effects.iter().filter_map(|effect| match effect {
        Effect::Send { frame, .. } => Some(&frame.envelope.as_ref()?.message),
        _ => None,
    }));
    let [
        PeerMessage::Results { start, bytes, .. },
        PeerMessage::EndOfResults(end, _),
    ] = sent[..]
    else {
        panic!("{sent:?}");
    };
    assert_eq!(*end, start.advanced_by(bytes.len()));
}

#[test]
fn held_results_are_claimed_up_to_the_stored_bound_whatever_the_journal_has_lost() {
    // This node has never heard of the build.
    let (cx, build) = (context(Shape::Whole(three()), Vec::new()), Build::of_hash(7));
    let from = |time| Voiding::From(at(time).hlc, Class::of(build, &NOBODY));
    assert!(consents_to(&cx, &from(5)));
    assert!(cx.journal().keep(&[(GroupId::ROOT, at(5)..=at(7))]));
    tidy(&cx);
    assert!(!consents_to(&cx, &from(7)) && consents_to(&cx, &from(8)));
}

/// What node 1 does while it holds the result of `at(25)`, and node 2 has told its bound in this
/// epoch.
fn while_holding(log: Vec<LogEntry>, epoch: Epoch) -> Vec<Effect<()>> {
    let (mut cx, mut holding, mut effects) = (context(Shape::Whole(three()), log), Holding::default(), Vec::new());
    let (group, upto, awaits) = (GroupId::ROOT, at(25), None);
    cx.applied.held = vec![(group, upto..=upto)];
    assert!(cx.journal().keep(&cx.applied.held));
    holding.on_bound(
        node(2),
        ResultBound {
            group,
            epoch,
            upto,
            awaits,
        },
    );
    holding.tend(&cx, NOW, &mut effects);
    effects
}

#[test]
fn a_bound_releases_only_in_its_own_epoch() {
    let releases = |epoch| {
        while_holding(Vec::new(), epoch)
            .iter()
            .any(|effect| matches!(effect, Effect::Work(Work::Resume)))
    };
    assert!(releases(Epoch::FIRST) && !releases(Epoch::FIRST.next()));
}

/// Node 3 cannot run its own record until it may apply that of node 2, so silence is a deadlock.
#[test]
fn a_member_that_awaits_a_result_vouches_for_the_earlier_records_of_the_same_time() {
    let [applied, awaited] = [2, 3].map(node).map(|node| Timestamp { node, ..at(25) });
    let (mut cx, group) = (context(Shape::Whole(three()), Vec::new()), GroupId::ROOT);
    cx.applied.awaited.insert(group, (awaited, Build::of_hash(7)));
    let vouches_for = |upto| {
        let (mut holding, mut effects) = (Holding::default(), Vec::<Effect<()>>::new());
        let (epoch, awaits) = (Epoch::FIRST, Some(upto));
        holding.on_bound(
            node(3),
            ResultBound {
                group,
                epoch,
                upto,
                awaits,
            },
        );
        holding.tend(&cx, NOW, &mut effects);
        !effects.is_empty()
    };
    assert!(vouches_for(applied) && !vouches_for(awaited));
}

#[test]
fn a_member_that_may_have_consented_before_its_restart_neither_tells_nor_counts_its_bound() {
    let (epoch, mut acceptor) = (Epoch::FIRST, Acceptor::new());
    let ballot = Ballot {
        round: 1,
        proposer: node(3),
    };
    acceptor.prepare(ballot, Some(Skip::Void(from(25)))).unwrap();
    assert!(while_holding(vec![LogEntry::Vote { epoch, acceptor }], epoch).is_empty());
}

#[test]
fn a_majority_of_the_root_group_is_not_enough_without_one_of_each_group() {
    let layout = Layout::zoned(GroupMap::new(2, []).unwrap(), &[1, 2, 3, 4, 5, 6].map(node), 3).unwrap();
    let cx = context(Shape::Groups(Arc::new(layout)), Vec::new());
    let may_void = |asked: [u32; 4]| suffices(&cx, &asked.map(node), (at(25).hlc, &Trust::Nobody(GroupId::FIRST)));
    assert!(may_void([1, 2, 4, 5]) && !may_void([1, 4, 5, 6]));
}

#[test]
fn nothing_is_voided_that_a_removed_member_may_have_run() {
    let cx = with_new_members(&[1, 2]);
    let may_void = |time, trust| suffices(&cx, &[1, 2].map(node), (at(time).hlc, &trust));
    assert!(!may_void(25, Trust::All) && may_void(41, Trust::All));
    assert!(may_void(25, NOBODY) && may_void(25, Trust::AllBut(vec![node(3)].into())));
}

#[test]
fn voiding_takes_the_trusted_and_a_majority_of_each_membership() {
    let cx = with_new_members(&[1, 3, 4]);
    let may_void = |asked: [u32; 2], time, trust| suffices(&cx, &asked.map(node), (at(time).hlc, &trust));
    assert!(!may_void([1, 4], 25, NOBODY) && may_void([1, 4], 41, NOBODY));
    assert!(may_void([1, 3], 25, NOBODY));
    assert!(
        may_void([1, 4], 41, Trust::AllBut(vec![node(3)].into()))
            && !may_void([1, 3], 41, Trust::AllBut(vec![node(3)].into()))
    );
}

#[test]
fn a_result_stays_until_the_groups_elsewhere_have_flushed_it() {
    let members = |group: GroupId| {
        [&[1, 2][..], &[1], &[2]][group.number() as usize]
            .iter()
            .copied()
            .map(node)
            .collect()
    };
    let layout = Layout::new(GroupMap::new(2, []).unwrap(), members).unwrap();
    let cx = context(Shape::Groups(Arc::new(layout)), Vec::new());
    tidy(&cx);
    assert!(cx.journal().may_hold(&[at(9)]));
}

/// A call that this build is to run.
fn call_of(build: Build, ms: u64) -> Transaction {
    let put = Put {
        entries: vec![("key".into(), "value".into())],
    };
    let (id, arguments) = (
        TransactionId::from_parts(ms, [0; 10]),
        plimsoll_core::codec::encode_value(&put).unwrap(),
    );
    let mut call = crate::client::admit(&Registry::with_builtins(), id, ThunkId::of::<Put>(), arguments).unwrap();
    call.header.build = Some(build);
    call.header.content = Some(Content::UNKNOWN);
    call
}

#[test]
fn a_voiding_overrides_a_result_that_was_held() {
    let (cx, build) = (context(Shape::Whole(three()), Vec::new()), Build::of_hash(u64::MAX / 3));
    let call = Transaction {
        call: Submitted::bare(
            ThunkId {
                name: "pay".into(),
                version: 1,
            },
            Default::default(),
        ),
        ..call_of(build, 1)
    };
    let executor = SerialExecutor::new(Arc::default(), MemoryVersions::default());
    let decide = || executor.decide_after_id(at(25), &call, cx.journal(), Release::AfterMajority);
    let held = Effects::aborted(Abort::Refused("too dear".into()), 0);
    cx.journal().adopt([(at(25), Journal::result_of(&held))]);
    assert!(matches!(decide(), Decision::Held(Source::Journal(effects)) if effects == held));
    cx.journal()
        .void(Voiding::From(at(25).hlc, Class::of(build, &Trust::All)), at(40).hlc);
    assert!(matches!(decide(), Decision::Discarded(effects) if effects == Effects::void()));
}

#[test]
fn a_repeated_id_gets_its_first_outcome_behind_a_switch() {
    let (registry, ms) = (Arc::new(Registry::with_builtins()), 1_800_000_000_000);
    let transaction = call_of(Build::of_hash(u64::MAX / 3), ms);
    let mut executor = SerialExecutor::new(registry, MemoryVersions::default());
    let [first, second] = [1, 2].map(|time| {
        let (hlc, transaction) = (Hlc::from_unix_millis(ms + time), transaction.clone());
        let records = vec![(Timestamp { hlc, node: node(1) }, Arc::new(Record { hlc, transaction }))];
        let settlement = executor.evaluate(&Batch { records, upto: hlc }).settlements.remove(0);
        executor.active = Some(Arc::new(Active {
            build: Build::of_hash(7),
            switches: 1,
            thunks: Vec::new(),
        }));
        (settlement.effective, settlement.outcome)
    });
    assert_eq!(first, second);
}
