//! The build of a registry, and the transaction that makes it the active one.

use super::{RESERVED_PREFIX, Registry, run_once};
use crate::key::{Key, KeyRange, Value};
use crate::limits::THUNKS_MAX;
use crate::thunk::access::Access;
use crate::thunk::build::{Active, Build};
use crate::thunk::cost::Effects;
use crate::thunk::invocation::Invocation;
use crate::thunk::live::Live;
use crate::thunk::protected::RESTORING;
use crate::thunk::view::View;
use crate::transaction::{Abort, Footprint, Transaction};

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
                        self.tables.iter().try_for_each(|table| table.switch(evaluation))
                    })?;
                }
                evaluation.write_unchecked(&Active::key(), Some(invocation.arguments.clone()))?;
                Ok(Value::default())
            },
        )
    }
}
