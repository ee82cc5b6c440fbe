//! The bench: clients that put load on a database, their measurements, and the check at the end.
//!
//! The simulator runs the same workloads and thunks, and uses the same form of histories. So what
//! is measured here is also checked there. [`target`] is the measured database, [`load`] the
//! clients, [`invariant`] the check, and [`report`] the output.

mod cpu;
mod groups;
mod invariant;
mod load;
pub(crate) mod report;
pub(crate) mod target;

use std::sync::Arc;
use std::time::Duration;

use plimsoll::groups::GroupMap;
use plimsoll::query::ReadMode;
use plimsoll_workload::history::History;
use plimsoll_workload::random::Seed;
use plimsoll_workload::record::Record;
use plimsoll_workload::{Call, ChoiceError, Workload, WorkloadConfig, build};
use tokio::time::Instant;

use groups::Touching;
pub(crate) use invariant::Verdict;
use invariant::{Sums, read_all};
use load::{Ends, Load};
use target::{Target, Where};

use crate::command::Failure;
use crate::signals::Interrupt;

/// What to measure.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) workload_name: String,
    pub(crate) workload: WorkloadConfig,
    /// Which part of the calls are reads outside of transactions, from 0 to 1, and what they see.
    pub(crate) reads: f64,
    pub(crate) mode: ReadMode,
    pub(crate) clients: u32,
    /// How many groups there are, and how many each transaction must touch.
    pub(crate) groups: u32,
    pub(crate) parts: Option<usize>,
    pub(crate) measured: Duration,
    pub(crate) warm_up: Duration,
    /// Calls per second of all clients together; `None` in a closed loop.
    pub(crate) rate: Option<f64>,
    pub(crate) seed: u64,
    /// Whether to keep a history.
    pub(crate) is_recorded: bool,
    /// How long a client waits for an answer.
    pub(crate) deadline: Duration,
    pub(crate) place: Where,
}

/// The result of a measurement.
pub(crate) struct Outcome {
    /// The calls of the measured time.
    pub(crate) measured: Ends,
    /// The length of the measured time.
    pub(crate) measured_for: Duration,
    /// How many replicas the database had.
    pub(crate) replicas: u32,
    /// The processor time of this process in the measured time: of the clients, and of the database
    /// if it is in this process.
    pub(crate) cpu: Duration,
    /// Syncs of all logs in this process per second, over the whole run.
    pub(crate) syncs_per_s: Option<f64>,
    /// The calls of the whole run, from the start of the warm-up to the last answer.
    pub(crate) whole: Ends,
    pub(crate) verdict: Verdict,
    /// What the clients saw, if a history was kept.
    pub(crate) history: Option<History>,
}

/// Opens the database, puts load on it, and checks it. Returns an error if it cannot be opened, or
/// cannot be read before the load.
///
/// SIGINT ends the load early, and the result has the measurements until then. A second SIGINT ends
/// the program without a result, and so does one before or after the load. No folder is left behind
/// then.
pub(crate) async fn measure(plan: &Plan) -> Result<Outcome, Failure> {
    let mut interrupt = crate::signals::interrupt()?;
    let unusable = |error: ChoiceError| Failure::Usage(error.to_string());
    let mut workload = build(&plan.workload).map_err(unusable)?;
    let final_reads = workload.final_reads();
    let groups = (
        plan.groups,
        groups::rules(plan.workload.kind, &final_reads, plan.groups),
    );
    let embedded = GroupMap::new(groups.0, groups.1.clone()).map_err(|error| Failure::Usage(error.to_string()))?;
    let target = Target::open(&plan.place, groups, plan.deadline).await?;
    if let Some(parts) = plan.parts {
        let map = target.layout().map_or(embedded, |layout| layout.map().clone());
        let Some(touching) = Touching::new(workload, map, parts, &mut Seed(plan.seed).stream("parts")) else {
            target.close().await;
            return Err(Failure::Usage(format!(
                "--parts {parts}: hardly any transaction of this workload touches so many groups"
            )));
        };
        workload = Box::new(touching);
    }
    let result = measure_target(plan, (workload, final_reads), &target, &mut interrupt).await;
    target.close().await;
    result
}

/// Returns the result of the work, unless it is interrupted first.
async fn unless<T>(interrupt: &mut Interrupt, work: impl Future<Output = T>) -> Result<T, Failure> {
    tokio::select! {
        done = work => Ok(done),
        _ = interrupt.recv() => Err(Failure::Failed("interrupted, and nothing was measured".to_owned())),
    }
}

async fn measure_target(
    plan: &Plan,
    (workload, final_reads): (Box<dyn Workload>, Vec<Call>),
    target: &Target,
    interrupt: &mut Interrupt,
) -> Result<Outcome, Failure> {
    let found = unless(interrupt, read_all(target, &final_reads, None)).await?;
    let before = Sums::of(&found.map_err(|why| Failure::Failed(format!("before the load: {why}")))?);
    if plan.is_recorded && before.is_any_written {
        let text = "--history needs a new database, since its checkers know nothing of what was written before: \
                    give another --folder, or none";
        return Err(Failure::Failed(text.to_owned()));
    }
    let start = Instant::now();
    let clock = move || start.elapsed().as_micros() as u64;
    let record = plan.is_recorded.then(|| Arc::new(Record::new(clock)));
    let load = Load {
        plan,
        target,
        record: record.clone(),
    };
    let synced = target.syncs().await;
    let done = load.run(workload, interrupt).await?;
    let syncs_per_s = target
        .syncs()
        .await
        .zip(synced)
        .map(|(after, before)| after.saturating_sub(before) as f64 / start.elapsed().as_secs_f64());
    let after = unless(interrupt, read_all(target, &final_reads, record.as_deref())).await?;
    let verdict = invariant::judge(plan.workload.kind, &before, after, &done.whole);
    Ok(Outcome {
        replicas: target.replicas(),
        measured: done.measured,
        measured_for: done.measured_for,
        cpu: done.cpu,
        syncs_per_s,
        whole: done.whole,
        verdict,
        history: record.map(|record| record.history()),
    })
}
