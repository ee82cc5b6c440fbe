//! A record that one group runs for all its participants (P-7, P-8).
//!
//! The partners give their presence and the keys that the footprint names. The runner asks for
//! whatever else the thunk reads, and then gives the result. Partners hear only from the runner.

use super::super::claimed::{Claimed, take_fetches};
use super::super::views::Own;
use super::Case;
use crate::executor::computed::Computed;
use plimsoll_core::codec::encoded_len;
use plimsoll_core::groups::{Contribution, Fetch, Given, GroupBug, GroupSet, Note, Ran, Route, Values};
use plimsoll_core::id::GroupId;
use plimsoll_core::limits::CONTRIBUTION_BYTES_MAX;
use plimsoll_core::thunk::{Effects, View};
use plimsoll_core::transaction::{Abort, Footprint, Transaction};

/// The parts that groups have in such a record.
#[derive(Clone, Copy)]
pub(in super::super) struct Parts {
    pub(in super::super) route: Route,
    pub(in super::super) runner: GroupId,
}

impl Parts {
    /// The groups whose next word `group` needs, after it has `given` this.
    pub(in super::super) fn awaited(
        self,
        group: GroupId,
        given: Option<&Contribution>,
        received: &[(GroupId, Given)],
    ) -> GroupSet {
        let givers = match group == self.runner {
            true => self.route.participants.without(group),
            false => GroupSet::default().with(self.runner),
        };
        let is_enough = |(giver, word): &&(GroupId, Given)| match word.note() {
            Some(Note::Asks(_)) => false,
            note => {
                *giver == self.runner
                    || fetches(note, *giver).starts_with(fetches(given.and_then(Contribution::note), *giver))
            }
        };
        received
            .iter()
            .filter(is_enough)
            .map(|(giver, _)| *giver)
            .fold(givers, GroupSet::without)
    }
}

fn fetches(note: Option<&Note>, group: GroupId) -> &[Fetch] {
    note.map_or(&[], |note| note.fetches_of(group))
}

impl Case {
    /// An attempt of the runner. `known` is the result if the id decides it.
    pub(super) fn lead(
        &mut self,
        (transaction, parts): (&Transaction, Parts),
        known: Option<Computed>,
        state: &dyn View,
        run: impl FnOnce(&dyn View) -> Option<Effects>,
    ) -> Option<Computed> {
        let (at, group, partners) = (self.at, self.group, parts.route.evaluators.without(self.group));
        let has = |wanted: Option<&Contribution>| self.received.iter().any(|(_, given)| given.contribution() == wanted);
        let is_void = has(None) && !self.layout.is_planted(GroupBug::HeldIsPresent);
        let is_repeated = has(Some(&Contribution::Repeated)) && !self.layout.is_planted(GroupBug::HomeIgnored);
        if known.is_some() || is_void || is_repeated {
            // One word for all three, because replicas may learn of them in any order.
            self.tell(partners, Contribution::Repeated);
            return known.or(Some(Computed::passed(at, transaction.id)));
        }
        if !parts.awaited(group, self.given.as_deref(), &self.received).is_empty() {
            return None;
        }
        let mut effects = if has(Some(&Contribution::TooLarge)) {
            Effects::aborted(
                Abort::TooWide {
                    limit: CONTRIBUTION_BYTES_MAX as u64,
                },
                0,
            )
        } else {
            let asked = self.given.as_deref().and_then(Contribution::note);
            let view = Claimed::new(self.view(transaction, state), transaction, asked);
            let effects = run(&view);
            if let Some((owners, fetches)) = view.into_question() {
                self.give(owners, Contribution::noted(Values::default(), Note::Asks(fetches)));
                return None;
            }
            effects?
        };
        let (map, fetches) = (self.layout.map(), take_fetches(&mut effects));
        if !partners.is_empty() {
            let foreign = effects
                .writes
                .iter()
                .filter(|(key, _)| map.owner(key) != group || map.is_for_all(key));
            let writes = foreign.map(|(key, value)| (key.clone(), value.clone())).collect();
            let unasked = self
                .received
                .iter()
                .filter(|(giver, _)| partners.contains(*giver) && !fetches.contains_key(giver));
            let mut inputs =
                Vec::from_iter(unasked.map(|(giver, given)| (*giver, given.hash_of(&transaction.footprint))));
            inputs.sort_unstable();
            let ran = Ran {
                inputs,
                outcome: effects.outcome.clone(),
                writes,
                fetches,
            };
            self.give(partners, Contribution::noted(Values::default(), Note::Ran(ran)));
        }
        self.found.tells_outcome = true;
        self.found.has_run = true;
        Some(self.share_of(
            Computed::evaluated(at, transaction, effects),
            (transaction, parts.route),
            state,
        ))
    }

    /// Gives start values, unless the runner has done without (H-1).
    pub(super) fn start(&mut self, transaction: &Transaction, state: &dyn View) {
        let (Some(runner), Some(unsettled), []) = (self.runner, self.starts.clone(), &self.received[..]) else {
            return;
        };
        if let Contribution::Values(values) = answer(&self.view(transaction, state).own, &transaction.footprint, &[]) {
            let start = Contribution::noted(values, Note::Starts(unsettled));
            self.give(GroupSet::default().with(runner), start);
        }
    }

    /// An attempt of any other participant.
    pub(super) fn follow(
        &mut self,
        (transaction, Parts { route, runner }): (&Transaction, Parts),
        known: Option<Computed>,
        state: &dyn View,
    ) -> Option<Computed> {
        let (at, group, to_runner) = (self.at, self.group, GroupSet::default().with(runner));
        if known.is_some() {
            self.give(to_runner, Contribution::Repeated);
            return known;
        }
        let word = self
            .received
            .iter()
            .find(|(giver, _)| *giver == runner)
            .map(|(_, given)| given.clone());
        let note = word.as_ref().and_then(Given::note);
        // The result lists the fetches, so a replica that was never asked keeps the same rows.
        let asked = fetches(note, group);
        if self.is_new || asked != fetches(self.given.as_deref().and_then(Contribution::note), group) {
            let answer = answer(&self.view(transaction, state).own, &transaction.footprint, asked);
            // H-3: it is stored in any case, but a runner that has its result needs it no more.
            let is_needed = !self.has_started || !matches!(note, Some(Note::Ran(_)));
            self.give(if is_needed { to_runner } else { GroupSet::default() }, answer);
        }
        if let (true, Some(Note::Ran(ran)), Some(given)) = (self.is_link, note, &self.given) {
            self.found.is_contradicted = ran.contradicts(group, given.hash_where(|_| true));
        }
        match note {
            _ if !route.evaluators.contains(group) => Some(Computed::passed(at, transaction.id)),
            Some(Note::Ran(Ran { outcome, writes, .. })) => {
                let effects = Effects {
                    outcome: outcome.clone(),
                    writes: writes.iter().cloned().collect(),
                    cost: 0,
                };
                Some(self.share_of(
                    Computed::evaluated(at, transaction, effects),
                    (transaction, route),
                    state,
                ))
            }
            Some(_) => None,
            None => word.map(|_| Computed::passed(at, transaction.id)),
        }
    }

    fn tell(&mut self, receivers: GroupSet, contribution: Contribution) {
        if !receivers.is_empty() {
            self.give(receivers, contribution);
        }
    }
}

/// What a group has of the keys in a footprint, and of the rows that it was asked for.
fn answer(own: &Own<'_>, footprint: &Footprint, asked: &[Fetch]) -> Contribution {
    let Some(named) = own.values(footprint.named(), std::iter::empty()) else {
        return Contribution::TooLarge;
    };
    if asked.is_empty() {
        return Contribution::Values(named);
    }
    let (mut bytes, mut rows) = (named.weight(), Vec::new());
    let is_full = !asked.iter().all(|fetch| {
        let found = match fetch.range.sole_key() {
            Some(key) => Vec::from_iter(own.get(key).map(|found| (key.clone(), found))),
            None => own.scan(&fetch.range, fetch.portion(), fetch.direction),
        };
        bytes += encoded_len(fetch) + found.iter().map(Values::weight_of).sum::<usize>();
        (bytes <= CONTRIBUTION_BYTES_MAX).then(|| rows.extend(found)).is_some()
    });
    Contribution::noted(
        named.and(Values::new(rows)),
        Note::Answers {
            fetches: asked.to_vec(),
            is_full,
        },
    )
}
