//! The scenes of the model of held results, each with the waits that it needs excused and the
//! planted bugs that it catches.

use super::holding::Bug::{self, *};
use super::holding::Model;
use super::progress::Progress;
use super::progress::Wait::{self, *};
use super::search::{Counterexample, Property, explore};
use super::state::{Fault, LEAVER, Record, Replacement, Scene, State};

const NOBODY: Record = Record { trusted: 0, group: 0 };
const ALL: Record = Record { trusted: !0, group: 0 };
const ALL_BUT_ONE: Record = Record {
    trusted: !(1 << LEAVER),
    group: 0,
};
const IN_SECOND_GROUP: Record = Record { trusted: 0, group: 1 };

const PLAIN: Scene = Scene {
    size: 3,
    records: &[NOBODY],
    decrees: 1,
    is_coarse: false,
    power_cuts: 0,
    has_snapshots: false,
    has_groups: false,
    has_partner: false,
    replacement: None,
    fault: None,
};

fn search(scene: Scene, bug: Option<Bug>, mut progress: Option<&mut Progress>) -> Result<usize, Counterexample> {
    let outage = None;
    let model = Model { scene, bug, outage };
    let check = |state: &State| match &mut progress {
        _ if !state.is_safe() => Err((Property::Safety, "applied and void".to_owned())),
        Some(progress) => progress.check(&model, state),
        None => Ok(()),
    };
    explore(
        scene.first(),
        |state| scene.canonical(state),
        |state| model.steps(state),
        check,
    )
}

fn holds(scene: Scene, waits: &[Wait]) {
    let mut progress = Progress::default();
    println!(
        "{} states",
        search(scene, None, Some(&mut progress)).expect("the rules are refuted")
    );
    assert_eq!(Vec::from_iter(progress.waits), waits);
}

fn catches(scene: Scene, property: Property, bugs: &[Bug]) {
    for bug in bugs {
        let mut progress = (property == Property::Progress).then(Progress::default);
        let (broken, schedule) = search(scene, Some(*bug), progress.as_mut()).expect_err(&format!("{bug:?} is missed"));
        println!("{bug:?}: {schedule}");
        assert_eq!(broken, property, "{bug:?}");
    }
}

#[test]
fn a_held_result_survives_a_power_cut() {
    let scene = Scene {
        power_cuts: 1,
        has_snapshots: true,
        ..PLAIN
    };
    holds(scene, &[]);
    catches(
        scene,
        Property::Safety,
        &[
            AppliedAtOnce,
            ToldBeforeStored,
            BoundNotDurable,
            LaterEpoch,
            HeldKept,
            SnapshotWithoutEpoch,
            ToldAfterConsent,
            OwnCountedAfterConsent,
            PromiseNotDurable,
            MinorityVoids,
        ],
    );
    catches(
        scene,
        Property::Progress,
        &[BoundBeforeJournal, PromiseOutlivesEpoch, EveryoneAsked, UntrustedDoubts],
    );
}

#[test]
fn a_second_proposal_follows_one_that_failed() {
    let scene = Scene { decrees: 2, ..PLAIN };
    holds(scene, &[]);
}

#[test]
fn a_record_that_trusts_all_waits_for_any_member() {
    let scene = Scene {
        records: &[ALL],
        power_cuts: 1,
        has_snapshots: true,
        ..PLAIN
    };
    holds(scene, &[TrustedIsDown, TrustedLostPower]);
}

#[test]
fn only_the_trusted_are_waited_for() {
    let scene = Scene {
        records: &[ALL_BUT_ONE],
        power_cuts: 1,
        ..PLAIN
    };
    holds(scene, &[TrustedIsDown, TrustedLostPower]);
    catches(
        scene,
        Property::Safety,
        &[CopiedAfterConsent, TrustedUnasked, DoubtIgnored],
    );
    catches(scene, Property::Progress, &[UntrustedDoubts]);
}

#[test]
fn an_unfit_member_that_is_not_trusted_stops_nobody() {
    for fault in [Fault::Disk, Fault::Quarantine] {
        for records in [&[NOBODY], &[ALL_BUT_ONE]] {
            let scene = Scene {
                records,
                fault: Some(fault),
                ..PLAIN
            };
            holds(scene, &[]);
            catches(scene, Property::Progress, &[UnfitCountsAsEvaluator, UnfitAlwaysAsked]);
        }
    }
}

#[test]
fn a_trusted_member_with_a_failed_disk_is_waited_for() {
    let scene = Scene {
        records: &[ALL],
        fault: Some(Fault::Disk),
        ..PLAIN
    };
    holds(scene, &[TrustedCannotPromise]);
    catches(scene, Property::Safety, &[UnfitNeedsNoConsent]);
}

#[test]
fn a_trusted_member_in_quarantine_consents_unless_it_may_have_answered() {
    let scene = Scene {
        records: &[ALL],
        power_cuts: 1,
        fault: Some(Fault::Quarantine),
        ..PLAIN
    };
    holds(scene, &[TrustedIsQuarantined, TrustedLostPower]);
    catches(scene, Property::Safety, &[UnfitNeedsNoConsent]);
    catches(scene, Property::Progress, &[UnfitCountsAsEvaluator, UnfitNeverAsked]);
}

#[test]
fn a_chain_is_voided_as_a_tail() {
    let scene = Scene {
        is_coarse: true,
        records: &[NOBODY, NOBODY],
        ..PLAIN
    };
    holds(scene, &[]);
    catches(scene, Property::Safety, &[ChainVoidedInPart]);
}

#[test]
fn a_chain_ends_where_the_trust_changes() {
    let scene = Scene {
        is_coarse: true,
        records: &[NOBODY, ALL_BUT_ONE],
        ..PLAIN
    };
    holds(scene, &[TrustedIsDown]);
    catches(scene, Property::Safety, &[ChainAcrossTrust]);
}

#[test]
fn voiding_asks_each_membership_since_the_record() {
    let scene = Scene {
        is_coarse: true,
        decrees: 2,
        replacement: Some(Replacement::Planned),
        ..PLAIN
    };
    holds(scene, &[OtherMajorityIsDown]);
    catches(scene, Property::Safety, &[OldMembersUnasked]);
}

#[test]
fn an_untrusted_member_of_a_group_follows_the_trusted() {
    let scene = Scene {
        records: &[ALL_BUT_ONE],
        has_groups: true,
        ..PLAIN
    };
    holds(scene, &[TrustedIsDown]);
    catches(scene, Property::Progress, &[EvaluatedUntold]);
}

#[test]
fn a_partner_gets_only_released_outcomes() {
    let scene = Scene {
        has_groups: true,
        has_snapshots: true,
        has_partner: true,
        ..PLAIN
    };
    holds(scene, &[]);
    catches(
        scene,
        Property::Safety,
        &[
            RootMajorityVoids,
            OneEvaluatedWithGroups,
            PartnerGetsHeld,
            PartnerGetsProposedVoid,
            SnapshotReleases,
        ],
    );
    catches(scene, Property::Progress, &[NoReleaseBelowSnapshot]);
}

#[test]
fn each_runner_group_has_its_own_bounds_and_tail() {
    let scene = Scene {
        is_coarse: true,
        records: &[NOBODY, IN_SECOND_GROUP],
        has_groups: true,
        ..PLAIN
    };
    holds(scene, &[]);
    catches(scene, Property::Safety, &[BoundOfOtherGroup, TailOfAllGroups]);
}

#[test]
fn a_group_follows_its_seating_at_any_time() {
    let scene = Scene {
        is_coarse: true,
        has_groups: true,
        replacement: Some(Replacement::Seated),
        ..PLAIN
    };
    holds(scene, &[OtherMajorityIsDown]);
    catches(
        scene,
        Property::Safety,
        &[OldMembersUnasked, NewMembersUnasked, BoundDeletedWithReplica],
    );
    catches(scene, Property::Progress, &[NodesCountedForSeats, OnlyMembersCopied]);
}

#[test]
fn a_node_that_left_before_the_record_is_not_waited_for() {
    let scene = Scene {
        is_coarse: true,
        has_groups: true,
        replacement: Some(Replacement::Complete),
        ..PLAIN
    };
    holds(scene, &[]);
    catches(scene, Property::Progress, &[SeatedForEver]);
}

#[test]
fn a_leaver_keeps_results_for_the_partner() {
    let scene = Scene {
        decrees: 0,
        is_coarse: true,
        has_groups: true,
        has_snapshots: true,
        has_partner: true,
        replacement: Some(Replacement::Seated),
        ..PLAIN
    };
    holds(scene, &[OtherMajorityIsDown]);
    catches(scene, Property::Progress, &[DeletedBeforePartner]);
}

#[test]
#[ignore = "too many states for an unoptimised build"]
fn a_chain_survives_two_decrees_and_a_power_cut() {
    let scene = Scene {
        records: &[NOBODY, NOBODY],
        decrees: 2,
        power_cuts: 1,
        ..PLAIN
    };
    holds(scene, &[]);
}

#[test]
#[ignore = "too many states for an unoptimised build"]
fn two_trusting_records_survive_a_power_cut() {
    let scene = Scene {
        records: &[ALL_BUT_ONE, ALL_BUT_ONE],
        power_cuts: 1,
        has_snapshots: true,
        ..PLAIN
    };
    holds(scene, &[TrustedIsDown, TrustedLostPower]);
}

#[test]
#[ignore = "too many states for an unoptimised build"]
fn a_partner_gets_a_chain_despite_snapshots() {
    let scene = Scene {
        records: &[NOBODY, NOBODY],
        has_groups: true,
        has_snapshots: true,
        has_partner: true,
        ..PLAIN
    };
    holds(scene, &[]);
}

#[test]
#[ignore = "too many states for an unoptimised build"]
fn a_group_of_five_survives_snapshots_and_a_power_cut() {
    let scene = Scene {
        is_coarse: true,
        size: 5,
        has_groups: true,
        has_snapshots: true,
        power_cuts: 1,
        has_partner: true,
        ..PLAIN
    };
    holds(scene, &[]);
}

#[test]
#[ignore = "too many states for an unoptimised build"]
fn a_seating_races_with_voiding_and_snapshots() {
    let scene = Scene {
        is_coarse: true,
        decrees: 2,
        has_groups: true,
        has_snapshots: true,
        replacement: Some(Replacement::Planned),
        ..PLAIN
    };
    holds(scene, &[OtherMajorityIsDown]);
}

#[test]
fn a_trusted_node_joins_a_group() {
    let scene = Scene {
        is_coarse: true,
        records: &[ALL_BUT_ONE],
        decrees: 2,
        has_groups: true,
        replacement: Some(Replacement::Planned),
        ..PLAIN
    };
    holds(scene, &[TrustedIsDown]);
}

#[test]
#[ignore = "too many states for an unoptimised build"]
fn holders_disagree_about_the_members_of_their_group() {
    let scene = Scene {
        has_groups: true,
        replacement: Some(Replacement::Seated),
        ..PLAIN
    };
    holds(scene, &[OtherMajorityIsDown]);
}
