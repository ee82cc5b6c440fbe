//! The build of a registry, and the transaction that makes it the active one.

use super::{RESERVED_PREFIX, Registry, run_once};
use crate::key::{Direction, Key, KeyRange, Value};
use crate::limits::THUNKS_MAX;
use crate::rules::Rules;
use crate::thunk::Evaluation;
use crate::thunk::access::Access;
use crate::thunk::build::{Active, Build};
use crate::thunk::cost::Effects;
use crate::thunk::invocation::Invocation;
use crate::thunk::live::Live;
use crate::thunk::protected::RESTORING;
use crate::thunk::view::View;
use crate::transaction::{Abort, Footprint, Transaction};

/// What each table adds to the cost limit of a switch, so that any number of them fits.
const COST_PER_TABLE: u64 = 64 << 10;

#[doc(hidden)]
impl Registry {
    /// Makes this the registry of one build of `program`. Thunks that come later do not change it.
    pub fn set_build(&mut self, program: u64) {
        // The build takes one entry of the node's declaration.
        self.build = (self.thunks.len() < THUNKS_MAX).then(|| Build::of_hash(self.hash_with(program)));
    }

    /// `None` in an embedded database, whose replicas change their code together.
    pub fn build(&self) -> Option<Build> {
        self.build
    }

    /// The build that a record needs, if that is not this one.
    #[inline(always)]
    pub fn foreign(&self, transaction: &Transaction) -> Option<Build> {
        let own = self.build?;
        transaction.header.build.filter(|build| *build != own)
    }

    pub fn has_program(&self) -> bool {
        !self.tables.is_empty()
            || !self.queries.is_empty()
            || self.ids().any(|thunk| !thunk.name.starts_with(RESERVED_PREFIX))
    }

    /// Evaluates a switch. Several nodes may submit one, so it must follow the one that they knew.
    pub(super) fn switch(&self, invocation: &Invocation<'_>, view: &dyn View) -> Effects {
        let switches = |value: Option<&Value>| value.and_then(Active::of).map_or(0, |active| active.switches);
        if switches(Some(invocation.arguments)) != switches(view.catalog(&Active::key()).as_ref()) + 1 {
            return Effects::aborted(
                Abort::Stale {
                    at: invocation.now.hlc,
                    keys: vec![Active::key()],
                },
                0,
            );
        }
        let access = Access::Within(&[KeyRange::from(Key::default())], None);
        self.declare_all(invocation, access, view).0
    }

    pub(super) fn declare_all(
        &self,
        invocation: &Invocation<'_>,
        access: Access<'_>,
        stored: &dyn View,
    ) -> (Effects, Footprint) {
        run_once(
            invocation,
            (access, self.manifest.as_deref()),
            &Live {
                stored,
                now: invocation.now.hlc,
                rules: invocation.rules,
            },
            &|evaluation| {
                // A restore brings a catalog of its own, and the tables are declared after it.
                if evaluation.catalog(&RESTORING.into()).is_none() {
                    evaluation.with_privilege(true, |evaluation| {
                        if invocation.rules >= Rules::Level7 {
                            evaluation.raise_cost_limit(self.tables.len() as u64 * COST_PER_TABLE);
                            self.fetch_new_tables(evaluation)?;
                        }
                        self.tables.iter().try_for_each(|table| table.switch(evaluation))
                    })?;
                }
                evaluation.write_unchecked(&Active::key(), Some(invocation.arguments.clone()))?;
                Ok(Value::default())
            },
        )
    }

    /// With groups, each scan of keys that were not fetched yet restarts the transaction, and a new
    /// table is scanned for rows. So one scan covers all new tables that are neighbours, which
    /// shows at once that they are empty.
    fn fetch_new_tables(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        if !evaluation.has_groups() {
            return Ok(());
        }
        let mut ranges = Vec::new();
        for table in &self.tables {
            let is_new = !table.is_in_catalog(evaluation);
            ranges.extend(table.ranges().into_iter().map(|range| (range, is_new)));
        }
        ranges.sort_by(|(one, _), (other, _)| one.start().cmp(other.start()));
        for neighbours in ranges.split(|(_, is_new)| !is_new) {
            if let [(first, _), .., (last, _)] = neighbours {
                let end = last.end().expect("the keys of a table end");
                evaluation.scan(
                    &KeyRange::new(first.start().clone(), end.clone()),
                    1,
                    Direction::Forward,
                )?;
            }
        }
        Ok(())
    }
}
