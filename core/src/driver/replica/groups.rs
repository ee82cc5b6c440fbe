//! The driver of a process with groups: its core is a [`Host`] beside the root group's node.

use std::time::Duration;

use super::super::call::{Answer, Call, Caller, Page};
use super::super::ledger::HeldBytes;
use super::super::observer::Observer;
use super::super::work::{Question, Work};
use super::{Driver, Effect, Waiting};
use crate::executor::{self, SnapshotError};
use crate::groups::Unread;
use crate::id::GroupId;
use crate::limits::CONTRIBUTION_BYTES_MAX;
use crate::protocol::host::{Gathered, Host, HostEffects, HostInput, Task};
use crate::protocol::node::Node;
use crate::protocol::{Refusal, Reply, Scan};
use crate::thunk::{Order, Portion, Resolve, View, Wrapped};
use crate::time::{Hlc, Now};

/// A watch is answered before the readable bound has risen by this much.
const WATCHED_FOR: Duration = Duration::from_secs(5);

/// What a driver has if there are groups.
#[derive(Debug)]
pub(super) struct Groups {
    pub(super) host: Host,
    /// The effects of the host, between its step and their routing.
    out: HostEffects,
    /// The bound up to which all groups may be read, and the same when a watch last asked.
    pub(super) readable: Option<Hlc>,
    watched: Option<Hlc>,
}

impl Groups {
    pub(super) fn new(host: Host) -> Self {
        Self {
            host,
            out: HostEffects::default(),
            readable: None,
            watched: None,
        }
    }

    /// Checks that a call can be answered from the replicas here, if it has to be.
    pub(super) fn admit(&mut self, call: &Call, now: Now) -> Result<(), Refusal> {
        if let Call::Changes(_) = call {
            self.watched = self.readable;
        }
        match call {
            Call::Changes(_) | Call::DryRun { .. } if !self.host.layout().is_uniform() => {
                let what = "a watch or a dry run over groups on different nodes".into();
                Err(Refusal::NotWithGroups { what })
            }
            Call::DryRun { transaction, .. } if Resolve::is(&transaction.thunk) => Err(Refusal::NotWithGroups {
                what: "a dry run of a resolve".into(),
            }),
            Call::Submit { transaction, .. } if Wrapped::is_open(transaction) => Err(Refusal::NotWithGroups {
                what: "an open transaction".into(),
            }),
            Call::Submit { transaction, .. } if Order::is_given_by(&transaction.thunk) => Err(Refusal::NotWithGroups {
                what: format!("thunk {}", transaction.thunk),
            }),
            Call::Changes(_) | Call::End(_) => self.host.check_answers(now.monotonic),
            _ => Ok(()),
        }
    }
}

impl<C: Caller> Driver<C> {
    /// The groups beside the root group, for inspection; none in a cluster without groups.
    pub fn host(&self) -> Option<&Host> {
        self.groups.as_ref().map(|groups| &groups.host)
    }

    /// The nodes of all groups, from that of the root group on, for inspection.
    pub fn nodes(&self) -> impl Iterator<Item = (GroupId, &Node)> {
        std::iter::once((GroupId::ROOT, &self.node)).chain(self.host().into_iter().flat_map(Host::nodes))
    }

    /// Whether the effects of the last inputs wait for an [`Input::Wake`](super::Input::Wake),
    /// which is due now. A shell gives it when no more inputs wait, and before many more.
    pub fn is_in_step(&self) -> bool {
        self.host().is_some_and(Host::is_in_step)
    }

    pub(super) fn step_host(
        &mut self,
        observer: &mut impl Observer,
        now: Now,
        input: HostInput,
        effects: &mut Vec<Effect<C>>,
    ) {
        let mut groups = self.groups.take().expect("only groups have a host");
        let Groups {
            host,
            out,
            readable,
            watched,
        } = &mut *groups;
        host.step(&mut self.node, now, input, out, &mut |seen| observer.on_groups(seen));
        if host.is_in_step() {
            self.groups = Some(groups);
            return;
        }
        self.watchdog.look_at_groups();
        for effect in out.effects.drain(..) {
            self.route(now, effect, effects);
        }
        for (_, task) in &out.tasks {
            if let Task::Evaluate { batch, .. } = task {
                self.code.on_batch(batch, now.monotonic);
            }
        }
        if !out.tasks.is_empty() {
            effects.push(Effect::Work(Work::Groups {
                tasks: std::mem::take(&mut out.tasks),
                behind: self.mark,
            }));
        }
        for gathered in out.gathered.drain(..) {
            let Some(Waiting::Read(caller, since)) = self.waiting.remove(&gathered.request) else {
                unreachable!("only reads are gathered, and each once")
            };
            if let Some(since) = since {
                self.strict_reads.note(now.monotonic.since(since));
            }
            effects.push(Effect::Answer(caller, answer_of(gathered)));
        }
        // A watch waits for the slowest group, which may go on without a batch for the worker.
        let before = std::mem::replace(readable, host.readable(&self.node));
        if before < *readable && before <= watched.map(|watched| watched.plus(WATCHED_FOR)) {
            effects.push(Effect::Ask(Question::Changed));
        }
        self.groups = Some(groups);
    }
}

fn answer_of(Gathered { at, query, values, .. }: Gathered) -> Answer {
    let page = match values {
        Ok(values) => {
            let scan =
                |scan: &Scan| values.scan(&scan.range.of_users(), Portion::of_entries(scan.limit), scan.direction);
            let keys = query.keys.iter().map(|key| values.get(key)).collect();
            let found = executor::Answer {
                keys,
                ranges: query.ranges.iter().map(scan).collect(),
            };
            Ok(Page { at, found, end: None })
        }
        Err(Unread::Collected(oldest)) => Err(SnapshotError::Collected { at, oldest }),
        Err(Unread::TooLarge) => {
            let (what, limit) = (
                "the query finds too many bytes in one group".into(),
                CONTRIBUTION_BYTES_MAX,
            );
            return Answer::Reply(Reply::Refused(Refusal::TooLarge { what, limit }));
        }
    };
    Answer::Rows(page, HeldBytes::default())
}
