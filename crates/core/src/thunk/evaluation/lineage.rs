//! The ids of the jobs and actions that a transaction creates.
//!
//! An action's id is its idempotency key. A restore runs the waiting jobs and actions again, in
//! transactions with new ids, so what those create must not depend on the transaction's id.

use std::collections::BTreeMap;
use std::rc::Rc;

use xxhash_rust::xxh3::xxh3_128;

use super::Evaluation;
use crate::codec::encode_plain;
use crate::key::Value;
use crate::record::Rules;
use crate::thunk::job::{JobId, Run};
use crate::time::Hlc;

/// The job or action on whose behalf a transaction runs. Savepoints share it until it changes.
#[derive(Clone)]
pub(super) struct Lineage {
    parent: JobId,
    /// Tells the runs of a recurring job apart.
    scheduled: Option<Hlc>,
    /// How many children there are so far with each hash of a name and arguments.
    children: BTreeMap<u128, u32>,
    /// When the parent's next batch is due, if its run has said so.
    next_batch: Option<Hlc>,
}

impl Lineage {
    /// A child lies in the shard of its parent, whose group takes part in the transaction anyway.
    /// Its own rows could be in another group after a restore, which would change its id.
    fn next_child(&mut self, name: &str, arguments: &Value) -> JobId {
        // With the arguments, because a restored job may find other rows. Another order must not
        // get a used key then, or its provider would drop the charge.
        let mut bytes = Vec::new();
        encode_plain(&(self.parent, self.scheduled, name, arguments), &mut bytes);
        let earlier = self.children.entry(xxh3_128(&bytes)).or_default();
        bytes.extend(earlier.to_le_bytes());
        *earlier += 1;
        JobId(xxh3_128(&bytes)).in_shard_of(self.parent)
    }
}

impl Evaluation<'_> {
    /// Notes that the rest of this transaction is the run of a job, or the `then` of an action.
    pub(crate) fn descend_from(&mut self, parent: JobId, scheduled: Option<Hlc>) {
        if self.rules >= Rules::Level6 {
            self.lineage = Some(Rc::new(Lineage {
                parent,
                scheduled,
                children: BTreeMap::new(),
                next_batch: None,
            }));
        }
    }

    pub(in crate::thunk) fn chain_batch(&mut self, due: Hlc) {
        if let Some(lineage) = &mut self.lineage {
            Rc::make_mut(lineage).next_batch = Some(due);
        }
    }

    /// The job or action on whose behalf this transaction runs.
    pub(crate) fn parent(&self) -> Option<JobId> {
        Some(self.lineage.as_ref()?.parent)
    }

    /// The run that may be under way already for the next batch of this job.
    pub(crate) fn next_batch(&self) -> Option<Run> {
        let lineage = self.lineage.as_ref()?;
        let (id, due) = (lineage.parent, lineage.next_batch?);
        Some(Run { due, id })
    }

    /// The id of the next job or action, which has this name and these arguments.
    pub(in crate::thunk) fn next_job_id(&mut self, name: &str, arguments: &Value) -> JobId {
        match &mut self.lineage {
            Some(lineage) => Rc::make_mut(lineage).next_child(name, arguments),
            None => self.draw_job_id(),
        }
    }

    /// An id that lies in the group of the transaction's own rows (P-10).
    fn draw_job_id(&mut self) -> JobId {
        let drawn = JobId::drawn(self.id, self.jobs);
        self.jobs += 1;
        let near = self
            .near
            .get()
            .copied()
            .flatten()
            .filter(|_| self.rules >= Rules::Level4);
        let is_here = |id: &JobId| match self.group() {
            Some(group) => self.view.view.is_in(group, &id.job_key()),
            None => near.is_none() || self.view.view.owner(&id.job_key()) == near,
        };
        drawn.in_all_shards().find(is_here).unwrap_or(drawn)
    }
}
