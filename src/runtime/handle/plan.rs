//! What a deploy of this program would do to a running cluster.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_core::action::steps::{can_run, has_other_arguments};
use plimsoll_core::thunk::build::{Active, Described};
use plimsoll_core::thunk::job::MAINTENANCE_PREFIX;
use serde::de::DeserializeOwned;

use super::database::Plimsoll;
use super::error::ReadError;
use plimsoll_core::action::{ACTIONS, Pending};
use plimsoll_core::key::Direction;
use plimsoll_core::query::{ReadMode, Scan};
use plimsoll_core::schedule::{JOBS, Job};
use plimsoll_core::table::catalog::{IndexState, MigrationState, TABLES};
use plimsoll_core::table::{Definition, Table, TableKey};
use plimsoll_core::thunk::{FootprintError, RESERVED_PREFIX, Registry};
use plimsoll_core::transaction::ThunkId;

const JOBS_AT_ONCE: usize = 1_000;

/// The differences between a program and the cluster to which it may be deployed, in words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeployPlan {
    /// Thunks, tables and indexes that are added, edited or removed. An edit of a function that a
    /// thunk calls is not among them, but is deployed like any other.
    pub changes: Vec<String>,
    /// Callers that would be refused, and jobs that would wait for a later build.
    pub stranded: Vec<String>,
    /// Migrations and conversions, which a rollback does not undo.
    pub one_way: Vec<String>,
    /// Why the switch would be refused, or a table would not get ready.
    pub refusals: Vec<String>,
}

impl Plimsoll {
    /// Compares the thunks and tables of this handle with those of the cluster's active build, and
    /// changes nothing. It reads all jobs, and the rows of each table whose definition differs or
    /// could hide a difference. To find duplicates, it holds the keys of new unique indexes in
    /// memory.
    ///
    /// # Errors
    /// The catalog, the schedule or a table cannot be read.
    pub async fn deploy_plan(&self) -> Result<DeployPlan, ReadError> {
        let (registry, mut plan) = (self.registry(), DeployPlan::default());
        self.plan_jobs(&registry, &mut plan).await?;
        self.plan_actions(&registry, &mut plan).await?;
        if !plan.stranded.is_empty() {
            plan.refusals.extend(self.unreadable_work(ReadMode::Strict).await?);
        }
        let known = self
            .rollouts_of(self.asked_nodes())
            .await
            .into_iter()
            .filter_map(|(_, rollout)| rollout.active);
        match known.max_by_key(|active| active.switches) {
            Some(active) => plan.compare_thunks(&registry, &active),
            None => plan
                .changes
                .push("no build is active, so thunks are not compared".to_owned()),
        }
        let mut built = BTreeSet::new();
        for table in registry.tables() {
            self.plan_table(table, &mut plan, &mut built).await?;
        }
        plan.refusals.extend(self.duplicates_in(&built).await?);
        Ok(plan)
    }

    /// The first waiting job or action whose arguments have another type in this program, in words.
    /// Those that are failing already cannot be made worse, and must not keep a correction out.
    pub(crate) async fn unreadable_work(&self, mode: ReadMode) -> Result<Option<String>, ReadError> {
        let registry = self.registry();
        let is_lost = |job: &Job| job.postponed == 0 && registry.has_other_arguments(job);
        if let Some(job) = self.first_in(JOBS, mode, is_lost).await? {
            return Ok(Some(format!(
                "waiting jobs of thunk {} have arguments that it cannot read; keep old names as aliases and give new \
                 fields a default, or give the changed thunk the next version and keep the old one until its jobs \
                 have run",
                job.thunk()
            )));
        }
        let is_lost = |action: &Pending| action.error.is_none() && has_other_arguments(&registry, action);
        Ok(self.first_in(ACTIONS, mode, is_lost).await?.map(|action| {
            format!(
                "waiting actions {} have arguments that the program cannot read; keep old names as aliases and give \
                 new fields a default, or give the changed action another name and keep the old one until they have \
                 run",
                action.name
            )
        }))
    }

    async fn first_in<K: TableKey, V: DeserializeOwned>(
        &self,
        queue: Table<K, V>,
        mode: ReadMode,
        is_wanted: impl Fn(&V) -> bool,
    ) -> Result<Option<V>, ReadError> {
        let mut rest = queue.all();
        loop {
            let rows = self
                .rows(mode, queue, Scan::forward(rest.clone(), JOBS_AT_ONCE))
                .await?;
            let Some((last, _)) = rows.last() else {
                return Ok(None);
            };
            rest = rest.beyond(&queue.key(last.borrowed()), Direction::Forward);
            if let Some((_, row)) = rows.into_iter().find(|(_, row)| is_wanted(row)) {
                return Ok(Some(row));
            }
        }
    }

    /// Counts the rows of a queue by the name that `name_of` gives them, if any.
    async fn count_by<K: TableKey, V: DeserializeOwned, N: Ord>(
        &self,
        queue: Table<K, V>,
        name_of: impl Fn(&V) -> Option<N>,
    ) -> Result<BTreeMap<N, u64>, ReadError> {
        let (mut rest, mut counts) = (queue.all(), BTreeMap::new());
        loop {
            let page = Scan::forward(rest.clone(), JOBS_AT_ONCE);
            let mut rows = self.rows(ReadMode::Strict, queue, page).await?;
            for name in rows.iter().filter_map(|(_, row)| name_of(row)) {
                *counts.entry(name).or_default() += 1;
            }
            let Some((last, _)) = rows.pop() else {
                return Ok(counts);
            };
            rest = rest.beyond(&queue.key(last.borrowed()), Direction::Forward);
        }
    }

    async fn plan_jobs(&self, registry: &Registry, plan: &mut DeployPlan) -> Result<(), ReadError> {
        let stranded = self.count_by(JOBS, |job| {
            let thunk = ThunkId {
                name: job.name.as_str().into(),
                version: job.version,
            };
            (!job.name.starts_with(RESERVED_PREFIX) && registry.footprint(&thunk, &job.arguments).is_err())
                .then_some(thunk)
        });
        let line = |(thunk, count)| format!("jobs of thunk {thunk} stay queued: {count}");
        plan.stranded.extend(stranded.await?.into_iter().map(line));
        Ok(())
    }

    async fn plan_actions(&self, registry: &Registry, plan: &mut DeployPlan) -> Result<(), ReadError> {
        let stranded = self.count_by(ACTIONS, |action| {
            (!can_run(registry, action)).then(|| action.name.clone())
        });
        let line = |(name, count)| format!("actions {name} stay queued: {count}");
        plan.stranded.extend(stranded.await?.into_iter().map(line));
        Ok(())
    }

    /// Adds the indexes that would be built to `built`.
    async fn plan_table(
        &self,
        table: &Definition,
        plan: &mut DeployPlan,
        built: &mut BTreeSet<String>,
    ) -> Result<(), ReadError> {
        let (name, stored) = (table.name(), self.row(ReadMode::Strict, TABLES, table.name()).await?);
        let own = self.own(table);
        if let Some(stored) = stored.as_ref().filter(|_| own.has_handwritten_rule()) {
            let is_kept = |index: &String| {
                let after = table.applied_to(Some(stored.clone())).unwrap_or_default();
                after.indexes.iter().any(|kept| kept.is_ready && kept.name == *index)
            };
            for index in self.stale_indexes(table).await?.into_iter().filter(is_kept) {
                plan.changes.push(format!(
                    "index {index} has another rule, and is built again soon after the switch; raise its version, \
                     or calls may use its old entries until then"
                ));
                built.insert(index);
            }
        }
        if let Some(stored) = stored.as_ref().filter(|stored| own.is_unchanged_in(stored)) {
            plan.refusals.extend(table.check_defaults(stored).err());
            if table.may_differ_unseen(stored) && stored.problems.is_empty() {
                let checked = self.check_rows(table, stored, ReadMode::Strict).await?;
                plan.refusals.extend(checked.err().into_iter().flatten());
            }
            return Ok(());
        }
        plan.changes.push(format!(
            "table {name} is {}",
            if stored.is_some() { "changed" } else { "added" }
        ));
        let history = self.get(plimsoll_core::key::history::state_key(name)).await?;
        plan.changes.extend(table.history_change(history.as_ref()));
        let (after, before) = match table.applied_to(stored.clone()) {
            Ok(after) => (after, stored.unwrap_or_default()),
            Err(why) => {
                plan.refusals.push(why);
                return Ok(());
            }
        };
        for index in after.indexes.iter().filter(|index| !index.is_ready) {
            plan.changes.push(format!(
                "index {} is built, and calls that use it wait until then",
                index.name
            ));
            built.insert(index.name.clone());
        }
        for total in table.hashed_totals().filter(|total| built.contains(*total)) {
            if self.layout().is_some() {
                plan.changes.push(format!(
                    "total {total} is hashed, so writes of table {name} will span groups; to avoid that, begin its \
                     `by` with the table's partition"
                ));
            }
        }
        if table.has_references() {
            plan.refusals.extend(self.orphans_in(table).await?);
        }
        let dropped = before
            .indexes
            .iter()
            .filter(|index| after.indexes.iter().all(|kept| kept.name != index.name));
        for IndexState { name, .. } in dropped {
            plan.changes.push(format!("index {name} is dropped"));
            plan.changes.push(format!(
                "a rollback must rebuild index {name}: calls that use it wait, and a unique one fails over new duplicates"
            ));
        }
        let migrations = after.migrations.iter().filter(|migration| !migration.is_done);
        let waiting = if table.awaited_migrations().is_empty() {
            ""
        } else {
            ", and calls that touch it wait"
        };
        let line = |migration: &MigrationState| format!("migration {} runs over table {name}{waiting}", migration.name);
        plan.one_way.extend(migrations.map(line));
        match self.check_rows(table, &after, ReadMode::Strict).await? {
            Ok(converts) if converts || self.own(table).is_one_way(&before) => {
                plan.one_way.push(format!("the rows of table {name} are converted"))
            }
            Ok(_) => {}
            Err(problems) => plan.refusals.extend(problems),
        }
        Ok(())
    }
}

impl DeployPlan {
    fn compare_thunks(&mut self, registry: &Registry, active: &Active) {
        for own in registry.described(None) {
            let how = match active.find(&own.thunk) {
                None => "is added",
                Some(before) if before.sample != own.sample => "has other arguments",
                Some(before) if before.body_hash != own.body_hash => "is edited",
                Some(_) => continue,
            };
            self.changes.push(format!("thunk {} {how}", own.thunk));
        }
        let is_of_program = |one: &&Described| !one.thunk.name.starts_with(MAINTENANCE_PREFIX);
        for before in active.thunks.iter().filter(is_of_program) {
            let thunk = &before.thunk;
            if !registry.contains(thunk) {
                self.changes.push(format!("thunk {thunk} is removed"));
                self.stranded.push(format!("callers of thunk {thunk} are refused"));
            } else if let Some(sample) = &before.sample
                // A footprint need not expect the extreme values of a sample that it can decode.
                && registry.by_position(thunk, sample).is_none()
                && let Err(FootprintError::Arguments { error, .. }) = registry.footprint(thunk, sample)
            {
                self.stranded
                    .push(format!("callers of thunk {thunk} may be refused: {error}"));
            }
        }
    }
}
