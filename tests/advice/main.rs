//! Each remedy is applied in the state that it is for, and in those that look the same, also after
//! an edit of the program. It works, or it refuses and the right remedy still works. It loses no
//! more than it has said. `README.md` lists all remedies.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

mod remedies;
mod site;
mod tables;
mod troubles;
mod vouching;

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use remedies::Remedy::{self, *};
use remedies::Risk;
use site::Edition::{self, *};
use site::Shape::{self, *};
use troubles::Trouble::{self, *};

#[derive(Clone, Copy, Debug)]
enum Expected {
    /// It serves, with every acknowledged payment.
    Works,
    /// It serves, and has lost at most what it has said.
    Warns,
    /// It refuses with this advice. A flush just before a kill may let it work instead.
    Refuses(&'static str),
}

use Expected::*;

type Case = (Shape, Trouble, Remedy, Edition, Expected);

const EARLIER: Expected = Refuses("once with the earlier executable. To accept that those results may change");
const BUILD: Expected = Refuses("which may change outcomes that callers were told");
const REPAIR: Expected = Refuses("plimsoll repair");

#[rustfmt::skip]
const CASES: &[Case] = &[
    (Nodes(3),    PowerCut,         Delete("evaluating"),  EditedConstant, BUILD),
    (Nodes(3),    PowerCut,         Skip,                  EditedConstant, Refuses("not changed")),
    (Nodes(3),    PowerCut,         StartOneEarlier,       EditedConstant, Works),
    (Nodes(3),    PowerCut,         StandIn,               EditedConstant, Warns),
    (Nodes(3),    PowerCut,         Recover,               EditedBody,     Warns),
    (Nodes(3),    JournalDeleted,   Start,                 EditedConstant, BUILD),
    (Nodes(3),    Kill,             StandIn,               EditedConstant, Works),
    (Nodes(3),    FlushedLogBit,    Start,                 EditedConstant, Works),
    (Nodes(3),    UnflushedLogBit,  Replace,               Original,       Works),
    (Nodes(3),    GenesisBit,       CopyGenesis,           EditedConstant, Works),
    (Nodes(1),    PowerCut,         Start,                 EditedConstant, EARLIER),
    (Nodes(1),    PowerCut,         StandIn,               EditedConstant, Warns),
    (Nodes(1),    PowerCut,         Recover,               Original,       Works),
    (Nodes(1),    RowsBit,          Repair,                Original,       Works),
    (Nodes(1),    RowsBitAfterEdit, Repair,                EditedConstant, Refuses("could change acknowledged results")),
    (Nodes(1),    RowsBitAfterEdit, TrustCode,             EditedConstant, Warns),
    (Nodes(1),    UnrestatedLogBit, Recover,               EditedBody,     Works),
    (Nodes(1),    UnflushedLogBit,  Start,                 Original,       REPAIR),
    (Nodes(1),    GenesisBit,       RebuildWithoutGenesis, EditedBody,     Works),
    (Embedded(1), Kill,             Start,                 EditedConstant, Works),
    (Embedded(1), PowerCut,         Delete("evaluating"),  EditedConstant, EARLIER),
    (Embedded(1), PowerCut,         Delete("code"),        EditedBody,     EARLIER),
    (Embedded(1), PowerCut,         Delete("provenance"),  EditedConstant, EARLIER),
    (Embedded(1), PowerCut,         Repair,                EditedConstant, EARLIER),
    (Embedded(1), PowerCut,         TrustCode,             EditedConstant, Warns),
    (Embedded(1), PowerCut,         Rebuild,               EditedBody,     Refuses("the executable that ran it")),
    (Embedded(1), JournalBit,       Compact,               EditedConstant, EARLIER),
    (Embedded(1), RowsBit,          Compact,               Original,       REPAIR),
    (Embedded(1), RowsBit,          Repair,                EditedConstant, EARLIER),
    (Embedded(1), RowsBitAfterEdit, Repair,                EditedConstant, Refuses("could change acknowledged results")),
    (Embedded(1), RowsDeleted,      Start,                 EditedConstant, EARLIER),
    (Embedded(1), RowsDeleted,      Rebuild,               EditedBody,     Refuses("the executable that ran it")),
    (Embedded(1), FlushedLogBit,    Compact,               Original,       REPAIR),
    (Embedded(1), FlushedLogBit,    Rebuild,               EditedBody,     Works),
    (Embedded(1), UnflushedLogBit,  Rebuild,               Original,       Warns),
    (Embedded(3), PowerCut,         StartEarlierOnce,      EditedConstant, Works),
    (Embedded(3), RowsBitAfterEdit, Start,                 EditedBody,     Works),
    (Embedded(3), UnflushedLogBit,  Rebuild,               EditedBody,     Works),
];

/// What helps in a state, with the program that has run last.
fn right_remedy(shape: Shape, trouble: Trouble) -> Remedy {
    match (trouble, shape) {
        (RowsBit, _) => Repair,
        (RowsBitAfterEdit, Embedded(1) | Nodes(1)) => TrustCode,
        (UnrestatedLogBit | UnflushedLogBit, Nodes(1)) => Recover,
        (UnrestatedLogBit | UnflushedLogBit, _) => Rebuild,
        (GenesisBit, _) => RebuildWithoutGenesis,
        _ => Start,
    }
}

async fn check((shape, trouble, remedy, mut installed, expected): Case) {
    let mut site = trouble.befall(shape).await;
    let risk = match (remedy.apply(&mut site, installed).await, expected) {
        (Ok(_), Works) => Risk::Nothing,
        (Ok(risk), _) => risk,
        (Err(refusal), Refuses(advice)) if refusal.contains(advice) => {
            site.kill().await;
            installed = trouble.last_edition();
            right_remedy(site.shape, trouble)
                .apply(&mut site, installed)
                .await
                .unwrap()
        }
        (Err(refusal), _) => panic!("{refusal}"),
    };
    site.pay(installed, "later").await;
    let mut changed = site.changed().await;
    changed.retain(|payment| match risk {
        Risk::Nothing => true,
        Risk::Unflushed if trouble != RowsDeleted => !payment.starts_with("recent"),
        Risk::Unflushed | Risk::AnyResult => payment.starts_with("later"),
    });
    assert!(
        changed.is_empty(),
        "{risk:?} was at risk, but these differ: {changed:?}"
    );
    site.kill().await;
}

/// `ADVICE=PowerCut` chooses the cases whose text contains that.
async fn check_all(cases: impl Iterator<Item = Case>) {
    // Mostly they wait for real time.
    const AT_ONCE: usize = 4;
    let failure = |case| {
        std::panic::AssertUnwindSafe(check(case))
            .catch_unwind()
            .map(move |checked| {
                let panic = checked.err()?;
                Some(format!("{case:?}: {:?}", panic.downcast_ref::<String>()))
            })
    };
    let chosen = std::env::var("ADVICE").unwrap_or_default();
    let cases = cases.filter(|case| format!("{case:?}").contains(&chosen));
    let failures = stream::iter(cases).map(failure).buffer_unordered(AT_ONCE);
    let failures: Vec<String> = failures.filter_map(std::future::ready).collect().await;
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remedy_works_or_refuses_and_loses_only_what_it_says() {
    check_all(CASES.iter().copied()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it takes minutes"]
async fn the_same_holds_for_each_tool_in_each_state() {
    let troubles = [
        Kill,
        PowerCut,
        JournalBit,
        RowsBit,
        RowsBitAfterEdit,
        RowsDeleted,
        FlushedLogBit,
        UnrestatedLogBit,
        UnflushedLogBit,
    ];
    let mut cases = Vec::new();
    for shape in [Embedded(1), Embedded(3), Nodes(1), Nodes(3)] {
        for remedy in [Start, Repair, Compact, Rebuild, Recover, Delete("evaluating")] {
            cases.extend(troubles.map(|trouble| (shape, trouble, remedy, EditedBody, Refuses(""))));
        }
    }
    check_all(cases.into_iter()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stand_in_that_is_left_in_the_settings_does_not_overtake_a_slow_build() {
    let mut site = Kill.befall(Nodes(3)).await;
    site.stand_in = Some(3);
    site.start_node(3, EditedConstant).await.unwrap();
    site.start(Original).await.unwrap();
    site::IS_SLOW.store(true, Ordering::Relaxed);
    let recovering = tokio::time::sleep(Duration::from_secs(3)).map(|()| site::IS_SLOW.store(false, Ordering::Relaxed));
    tokio::join!(site.pay(Original, "slow"), recovering);
    assert_eq!(site.changed().await, [""; 0]);
}
