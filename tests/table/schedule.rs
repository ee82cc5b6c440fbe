//! Scheduled transactions: each takes effect once and not early, or its failure can be seen.

use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::schedule::{FAILURES, JOBS, JobId};
use plimsoll::time::Hlc;
use plimsoll_core::thunk::DeleteRanges;
use plimsoll_core::thunk::administer::Administer;

use super::{HOUR, STRICT, all, builder, now, until};

/// The timestamps at which each number has run.
const RUNS: Table<u64, Vec<Hlc>> = Table::new("runs");

#[thunk]
fn run(tx: &mut Evaluation<'_>, number: u64) -> Result<(), Abort> {
    let mut runs = RUNS.get(tx, number)?.unwrap_or_default();
    runs.push(tx.now().hlc);
    RUNS.put(tx, number, &runs)?;
    match number {
        13 => Err(Abort::Refused("unlucky".into())),
        14 => panic!("a bug in a job"),
        15 if runs.len() == 3 => tx.cancel(JobId::named("tick")).map(drop),
        _ => Ok(()),
    }
}

#[thunk]
fn plan(tx: &mut Evaluation<'_>, numbers: &[u64], after: Duration, aborts: bool) -> Result<(Hlc, Vec<JobId>), Abort> {
    let at = tx.now().hlc.plus(after);
    let jobs = numbers
        .iter()
        .map(|number| tx.schedule(at, &run(*number)))
        .collect::<Result<_, _>>()?;
    if aborts {
        Err(Abort::Refused("on second thoughts".into()))
    } else {
        Ok((at, jobs))
    }
}

#[thunk]
fn repeat(tx: &mut Evaluation<'_>, number: u64, period: Duration) -> Result<JobId, Abort> {
    tx.schedule_every("tick", period, &run(number))
}

#[thunk]
fn cancel(tx: &mut Evaluation<'_>, job: JobId) -> Result<bool, Abort> {
    tx.cancel(job)
}

#[thunk(writes("k"))]
fn plan_declared(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let _ = tx.schedule(Hlc::ZERO, &run(1));
    Ok(())
}

type Planning = (Plan, Repeat, Cancel, PlanDeclared);
const SOON: Duration = Duration::from_millis(50);

async fn open() -> Plimsoll {
    builder()
        .thunks::<Planning>()
        .table(RUNS)
        .thunk::<Run>()
        .open()
        .await
        .unwrap()
}

async fn until_none_waits(database: &Plimsoll) {
    until("all jobs have run", async || all(database, JOBS).await.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_exists_only_if_its_transaction_commits_and_nobody_cancels_it() {
    let database = open().await;
    database.submit(&plan([1], SOON, true)).await.unwrap_err();
    let (_, late) = database.submit(&plan([2], HOUR, false)).await.unwrap().output;
    let (at, jobs) = database.submit(&plan([3], SOON, false)).await.unwrap().output;
    assert!(database.submit(&cancel(late[0])).await.unwrap().output);
    until_none_waits(&database).await;
    assert!(!database.submit(&cancel(jobs[0])).await.unwrap().output);
    let runs = all(&database, RUNS).await;
    assert!(
        matches!(&runs[..], [(3, times)] if times.len() == 1 && times[0] >= at),
        "{runs:?}"
    );
    let left = database.scan(KeyRange::prefix("~".into()), 9).await.unwrap();
    let left = Vec::from_iter(left.into_iter().map(|(key, _)| key));
    assert_eq!(
        left,
        [plimsoll::table::catalog::TABLES.key("runs")],
        "the schedule leaves nothing behind"
    );
    let error = database.submit(&plan_declared()).await.unwrap_err().to_string();
    assert!(error.contains("only an open transaction"), "{error}");
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_run_once_through_stopped_replicas_and_crashes() {
    let folder = tempfile::tempdir().unwrap();
    let open = || {
        builder()
            .replicas(3)
            .folder(folder.path())
            .thunks::<Planning>()
            .table(RUNS)
            .thunk::<Run>()
            .open()
    };
    let mut times = Vec::new();
    for replica in 1..=3 {
        let database = open().await.unwrap();
        for batch in 0..4 {
            let first = 100 + 50 * times.len() as u64;
            let planning = plan((first..first + 50).collect::<Vec<_>>(), SOON * batch, false);
            times.push(database.submit(&planning).await.unwrap().output.0);
        }
        database.stop_replica(replica).await.unwrap();
        if replica == 1 {
            until_none_waits(&database).await;
        }
        for other in 1..=3 {
            database.stop_replica(other).await.unwrap();
        }
    }
    let database = open().await.unwrap();
    until_none_waits(&database).await;
    let runs = all(&database, RUNS).await;
    assert_eq!(runs.len(), 600);
    for (number, ran) in runs {
        assert!(
            ran.len() == 1 && ran[0] >= times[(number as usize - 100) / 50],
            "{number}: {ran:?}"
        );
    }
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_aborts_or_panics_has_no_effect_and_is_listed_until_it_is_cancelled() {
    let database = open().await;
    let (_, jobs) = database.submit(&plan([13, 14, 1], SOON, false)).await.unwrap().output;
    until("only the one that panics waits", async || {
        all(&database, FAILURES).await.len() == 2 && all(&database, JOBS).await.len() == 1
    })
    .await;
    assert_eq!(all(&database, RUNS).await.len(), 1);
    for (job, told) in jobs.iter().zip(["unlucky", "a bug in a job"]) {
        let failure = database.row(STRICT, FAILURES, *job).await.unwrap().unwrap();
        assert!(
            failure.error.contains(told) && failure.job.name == "run" && failure.will_retry == (*job == jobs[1]),
            "{failure:?}"
        );
        database.submit(&cancel(*job)).await.unwrap();
    }
    assert_eq!(all(&database, FAILURES).await, []);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_forgets_the_failure_that_pauses_a_job() {
    let database = open().await;
    let (_, jobs) = database.submit(&plan([13], SOON, false)).await.unwrap().output;
    until("it fails", async || !all(&database, FAILURES).await.is_empty()).await;
    let (job, mut failure) = all(&database, FAILURES).await.remove(0);
    failure.error = "skipped; the job is paused while build 7 is active".into();
    (failure.will_retry, failure.count) = (true, 100);
    let paused = (
        FAILURES.key(job),
        Some(plimsoll_core::codec::encode_value(&failure).unwrap()),
    );
    database.submit(&Administer::Load(vec![paused])).await.unwrap();
    assert_eq!(database.submit(&Administer::Retry(jobs)).await.unwrap().output, 1);
    let has_run_anew = async || {
        all(&database, FAILURES)
            .await
            .first()
            .is_some_and(|(_, one)| one.count == 1)
    };
    until("it has run again", has_run_anew).await;
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recurring_job_keeps_its_time_outlives_failures_and_can_end_itself() {
    let database = open().await;
    let job = database.submit(&repeat(1, HOUR)).await.unwrap().output;
    let first = all(&database, JOBS).await;
    database.submit(&repeat(1, HOUR)).await.unwrap();
    assert_eq!(all(&database, JOBS).await, first);
    database.submit(&repeat(1, Duration::ZERO)).await.unwrap_err();

    database.submit(&repeat(13, SOON)).await.unwrap();
    let has_failed_twice = async || {
        database
            .row(STRICT, FAILURES, job)
            .await
            .unwrap()
            .is_some_and(|failure| failure.count >= 2)
    };
    until("it fails again", has_failed_twice).await;
    database.submit(&repeat(15, SOON)).await.unwrap();
    until_none_waits(&database).await;
    assert_eq!(database.row(STRICT, RUNS, 15).await.unwrap().unwrap().len(), 3);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_waits_for_its_thunk_and_for_the_end_of_a_restore() {
    let folder = tempfile::tempdir().unwrap();
    let planning = || builder().folder(folder.path()).thunks::<Planning>().table(RUNS);
    let database = planning().thunk::<Run>().open().await.unwrap();
    let job = database.submit(&repeat(1, SOON)).await.unwrap().output;
    database.shutdown().await;
    let copy = planning().thunk::<Run>().for_reading().open().await.unwrap();
    let found = all(&copy, RUNS).await;
    tokio::time::sleep(4 * SOON).await;
    assert_eq!(all(&copy, RUNS).await, found, "a tool that only reads runs no job");
    copy.shutdown().await;
    let database = planning().open().await.unwrap();
    until("the failure is listed", async || {
        let failure = database.row(STRICT, FAILURES, job).await.unwrap();
        failure.is_some_and(|failure| failure.will_retry)
    })
    .await;
    let runs = async || database.row(STRICT, RUNS, 1).await.unwrap();
    let before = runs().await;
    database.register::<Run>().await.unwrap();
    until("the job runs again", async || runs().await > before).await;
    database.submit(&cancel(job)).await.unwrap();
    assert_eq!(all(&database, FAILURES).await, []);

    let mark = Key::from(plimsoll_core::thunk::Restoring::UNFINISHED);
    let entries = vec![(mark.clone(), "begun".into())];
    database.submit(&plimsoll::thunk::Put { entries }).await.unwrap_err();
    database
        .submit(&Administer::Load(vec![(mark.clone(), Some("begun".into()))]))
        .await
        .unwrap();
    database.submit(&plan([2], Duration::ZERO, false)).await.unwrap();
    tokio::time::sleep(4 * SOON).await;
    let ended = now(&database).await;
    database.submit(&Administer::Load(vec![(mark, None)])).await.unwrap();
    until_none_waits(&database).await;
    assert!(database.row(STRICT, RUNS, 2).await.unwrap().unwrap()[0] > ended);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_a_raw_write_has_removed_holds_up_no_other() {
    let database = open().await;
    database.submit(&plan([1], 10 * SOON, false)).await.unwrap();
    database
        .submit(&DeleteRanges {
            ranges: vec![JOBS.all()],
        })
        .await
        .unwrap();
    database.submit(&plan([2], 10 * SOON, false)).await.unwrap();
    until_none_waits(&database).await;
    let due = KeyRange::prefix("~plimsoll.due".into());
    until("its entry is gone", async || {
        database.scan(due.clone(), 1).await.unwrap().is_empty()
    })
    .await;
    assert!(database.row(STRICT, RUNS, 2).await.unwrap().is_some());
    database.shutdown().await;
}

super::also_with_groups!(
    a_job_exists_only_if_its_transaction_commits_and_nobody_cancels_it,
    jobs_run_once_through_stopped_replicas_and_crashes,
    a_job_that_aborts_or_panics_has_no_effect_and_is_listed_until_it_is_cancelled,
    a_recurring_job_keeps_its_time_outlives_failures_and_can_end_itself,
    a_job_waits_for_its_thunk_and_for_the_end_of_a_restore,
    a_job_that_a_raw_write_has_removed_holds_up_no_other,
);

/// Schedules an hourly job from each of these minutes after now, and returns when it is due then.
#[thunk]
fn hourly(tx: &mut Evaluation<'_>, firsts: &[i64]) -> Result<u64, Abort> {
    let (now, minute) = (tx.now().hlc, HOUR / 60);
    for first in firsts {
        let first = now.minus(1_000 * minute).plus((1_000 + first) as u32 * minute);
        tx.schedule_every_from("hourly", first, HOUR, &Hourly { firsts: Vec::new() })?;
    }
    let due = JOBS.get(tx, JobId::named("hourly"))?.map_or(now, |job| job.due);
    tx.cancel(JobId::named("hourly"))?;
    Ok((due.unix_millis() - now.unix_millis()) / 60_000)
}

#[tokio::test]
async fn a_recurring_job_follows_its_first_time_and_keeps_a_run_that_is_due() {
    let database = super::builder().thunk::<Hourly>().open().await.unwrap();
    for (firsts, due) in [
        (&[200][..], 200),
        (&[-130], 50),
        (&[200, 20], 20),
        (&[0, -120], 0),
        (&[0, -10], 50),
    ] {
        assert_eq!(
            database.submit(&hourly(firsts)).await.unwrap().output,
            due,
            "{firsts:?}"
        );
    }
    database.shutdown().await;
}

#[tokio::test]
async fn a_recurring_job_cannot_begin_before_timestamps_do() {
    #[thunk]
    fn nightly(tx: &mut Evaluation<'_>) -> Result<JobId, Abort> {
        let in_2020 = plimsoll::time::Hlc::from_unix_millis(1_577_847_600_000);
        tx.schedule_every_from("nightly", in_2020, 24 * HOUR, &Nightly {})
    }
    let database = super::builder().thunk::<Nightly>().open().await.unwrap();
    let error = database.submit(&nightly()).await.unwrap_err();
    assert!(error.to_string().contains("2024"), "{error}");
}
