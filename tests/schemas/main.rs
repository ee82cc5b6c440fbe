//! No edit of a type loses or misreads a row, an index entry or a job: kinds of types, changes, events
//! and deployments in combination.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "these tests wait for real time, and rows have hash maps"
)]

mod changes;
mod edits;
mod kinds;
#[allow(dead_code, reason = "other tests use the rest")]
#[path = "../loopback/mod.rs"]
mod loopback;
mod model;
mod programs;
#[path = "../shape/mod.rs"]
mod shape;
mod site;
#[path = "../stepped/mod.rs"]
mod stepped;

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Mutex;
use std::time::Duration;

use model::{Event, History, Past};
use programs::{Change, Shape};
use site::Deployment;

/// Histories mostly wait, so several run at a time.
const THREADS: usize = 6;

fn run_all(histories: impl Iterator<Item = History> + Send) {
    // For example `HISTORY=Tagged,Rolling` runs only those that have both words, even after a failure.
    let wanted = std::env::var("HISTORY").unwrap_or_default();
    let histories = histories.filter(|history| wanted.split(',').all(|word| format!("{history:?}").contains(word)));
    let (histories, failed) = (Mutex::new(histories), Mutex::new(Vec::new()));
    let next = || {
        histories
            .lock()
            .unwrap()
            .next()
            .filter(|_| failed.lock().unwrap().is_empty() || !wanted.is_empty())
    };
    let work = || {
        while let Some(history) = next() {
            let name = format!("{history:?}");
            let run = move || {
                let runtime = tokio::runtime::Builder::new_multi_thread()
                    .worker_threads(1)
                    .enable_all()
                    .build()
                    .unwrap();
                runtime.block_on(async {
                    tokio::time::timeout(Duration::from_secs(300), Box::pin(history.run()))
                        .await
                        .unwrap()
                });
            };
            if std::thread::Builder::new()
                .name(name.clone())
                .spawn(run)
                .unwrap()
                .join()
                .is_err()
            {
                failed.lock().unwrap().push(name);
            }
        }
    };
    std::thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(work))));
    assert_eq!(failed.into_inner().unwrap(), [""; 0]);
}

#[test]
fn every_pair_of_kind_change_event_and_deployment_matches_the_model() {
    let sizes = [
        Shape::ALL.len(),
        Change::ALL.len(),
        Event::ALL.len(),
        Deployment::ALL.len(),
    ];
    let choice = |mut number: usize| {
        sizes.map(|size| {
            let digit = number % size;
            number /= size;
            digit
        })
    };
    let pairs = |choice: [usize; 4]| {
        (0..4).flat_map(move |one| (0..one).map(move |other| (one, choice[one], other, choice[other])))
    };
    let all = || (0..sizes.iter().product()).map(choice);
    let mut missing: BTreeSet<_> = all().flat_map(pairs).collect();
    run_all(std::iter::from_fn(|| {
        // Of equally good choices, those with one replica are the quickest that check everything.
        let gain = |choice: &[usize; 4]| {
            (
                pairs(*choice).filter(|pair| missing.contains(pair)).count(),
                Deployment::ALL[choice[3]] == Deployment::One,
            )
        };
        let best @ [shape, change, event, deployment] = all().max_by_key(gain).filter(|_| !missing.is_empty())?;
        pairs(best).for_each(|pair| {
            missing.remove(&pair);
        });
        Some(History {
            past: None,
            shape: Shape::ALL[shape],
            deployment: Deployment::ALL[deployment],
            steps: vec![(Change::ALL[change], Event::ALL[event])],
        })
    }));
}

#[test]
fn what_a_later_program_has_added_outlives_a_rollback_in_every_kind() {
    let steps = || {
        vec![
            (Change::Added, Event::Rollback),
            (Change::Converted, Event::FailedBuild),
        ]
    };
    run_all(Shape::ALL.iter().map(|&shape| History {
        past: None,
        shape,
        deployment: Deployment::One,
        steps: steps(),
    }));
}

#[test]
fn a_conversion_never_misses_the_rows_that_a_rollback_has_left() {
    // The second step begins with a rollback.
    run_all([Change::Versioned, Change::Converted].into_iter().map(|last| {
        History {
            past: None,
            shape: Shape::Plain,
            deployment: Deployment::One,
            steps: [Change::Widened, Change::Rescaled, last]
                .map(|change| (change, Event::Crash))
                .into(),
        }
    }));
}

#[test]
fn a_conversion_between_look_alikes_that_an_earlier_release_has_begun_or_finished_runs_once() {
    let mut histories = Vec::new();
    for &past in Past::ALL {
        // Each release could make only one of these conversions, and not in every kind.
        let (change, shapes) = match past.level() {
            3 => (
                Change::Enumerated,
                [Shape::Plain, Shape::Validated, Shape::Untagged, Shape::Flattened],
            ),
            _ => (
                Change::Rescaled,
                [Shape::Plain, Shape::Validated, Shape::Skipping, Shape::Maps],
            ),
        };
        for shape in shapes {
            let number = histories.len();
            histories.push(History {
                past: Some(past),
                shape,
                deployment: [Deployment::One, Deployment::Groups][number % 2],
                steps: vec![(change, Event::ALL[number % Event::ALL.len()])],
            });
        }
    }
    run_all(histories.into_iter());
}

#[test]
#[ignore = "part of the long tier"]
fn random_histories_match_the_model() {
    fn pick<T: Copy>(all: &[T], seed: (u32, u8)) -> T {
        all[BuildHasherDefault::<DefaultHasher>::new().hash_one(seed) as usize % all.len()]
    }
    let percent: u32 =
        std::env::var("SEEDS_PERCENT").map_or(100, |text| text.parse().expect("SEEDS_PERCENT is a number"));
    run_all((0..(2_000 * percent / 100).max(5)).map(|seed| {
        History {
            past: None,
            shape: pick(Shape::ALL, (seed, 0)),
            // A cluster takes as long as many of the others.
            deployment: (1..3)
                .map(|draw| pick(Deployment::ALL, (seed, draw)))
                .find(|one| *one != Deployment::Rolling)
                .unwrap_or(Deployment::Rolling),
            steps: (0..pick(&[2, 3], (seed, 3)))
                .map(|step| {
                    (
                        pick(Change::ALL, (seed, 10 + step)),
                        pick(Event::ALL, (seed, 20 + step)),
                    )
                })
                .collect(),
        }
    }));
}
