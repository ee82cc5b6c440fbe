//! Where each input of a host goes, and which node may say what.

use std::collections::BTreeMap;

use super::super::message::{HostMessage, Message, ReadId};
use super::super::{Input, Refusal, SyncMark};
use super::Step;
use super::group::Holding;
use super::pairs::Sums;
use super::tasks::{News, Seen, Task};
use plimsoll_core::codec;
use plimsoll_core::groups::{GroupSet, Values};
use plimsoll_core::id::{GroupId, NodeId, RequestId};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::{Abort, Outcome, Settlement};

impl Step<'_> {
    pub(super) fn on_input(&mut self, input: Input) {
        match input {
            // The snapshot that is being installed takes the place of these batches.
            Input::Evaluated(_) | Input::Settled { .. } if !self.host.is_divided && self.root.handed().is_none() => {}
            // The root group has all keys, so there is nothing to route.
            input if !self.host.is_divided => self.take_at_root(input),
            Input::Receive { from, messages } => self.on_frame(from, messages),
            Input::Submit { request, transaction } => self.try_to(request, |step| step.on_submit(request, transaction)),
            Input::Read { request, mode, query } => {
                self.try_to(request, |step| step.on_read(request, mode, query, false))
            }
            Input::Change { request, change } => self.on_change(request, change),
            Input::Settled { ref reads, .. } => {
                self.on_settled(reads);
                self.take_at_root(input);
            }
            Input::Persisted(mark) => self.on_persisted(mark),
            Input::Declare { .. } | Input::Gone(_) => {
                self.take_at_root(input.clone());
                self.take_in_groups(&input);
            }
            Input::Reachable(_) | Input::Wake => {}
            Input::Evaluated(_)
            | Input::Resign
            | Input::Flushed(_)
            | Input::RecordsServed { .. }
            | Input::ChunkServed { .. }
            | Input::ChunkTaken(_)
            | Input::Restored { .. } => {
                self.take_at_root(input);
            }
        }
    }

    pub(super) fn try_to(&mut self, request: RequestId, take: impl FnOnce(&mut Self) -> Result<(), Refusal>) {
        take(self).unwrap_or_else(|refusal| self.refuse(request, refusal));
    }

    /// Tells the groups that wait for the log. All wait for a higher ceiling.
    fn on_persisted(&mut self, mark: SyncMark) {
        let ceiling = self.root.process.clock.ceiling();
        self.take_at_root(Input::Persisted(mark));
        self.delete_replicas(mark);
        let waiting = self
            .host
            .groups
            .values()
            .filter(|group| group.unsynced.is_some() || self.root.process.clock.ceiling() > ceiling);
        for group in waiting.map(|group| group.id).collect::<GroupSet>().iter() {
            self.host.group_mut(group).unsynced.take_if(|last| *last <= mark);
            self.take_in(group, Input::Persisted(mark));
        }
    }

    pub(super) fn take_at_root(&mut self, input: Input) {
        (self.observe)(Seen::Input(self.root.id(), GroupId::ROOT, &input));
        self.now = self.root.state.take(
            &mut self.root.process,
            (self.raw, self.now),
            input,
            &mut self.host.of_root,
        );
    }

    pub(super) fn take_in_groups(&mut self, input: &Input) {
        let groups: GroupSet = self.host.groups.keys().copied().collect();
        groups.iter().for_each(|group| self.take_in(group, input.clone()));
    }

    fn take_in(&mut self, group: GroupId, input: Input) {
        (self.observe)(Seen::Input(self.root.id(), group, &input));
        let clocks = (self.raw, self.now);
        self.with(group, |state, process, effects| {
            state.take(process, clocks, input, effects)
        });
    }

    /// Takes in a frame. The root group's node judges its sender for all groups.
    fn on_frame(&mut self, from: NodeId, messages: Vec<Message>) {
        // Where members can change, the root group talks to nodes that may join.
        let is_known = self.host.layout.has(from);
        if !is_known && self.host.layout.seating().is_none() {
            return self.root.state.count_stranger();
        }
        let mut messages = messages.into_iter().peekable();
        let greeted = self.root.state.greet(
            &mut self.root.process,
            self.raw,
            from,
            &mut messages,
            &mut self.host.of_root,
        );
        self.keep_time();
        let (Some(hello), now) = (greeted, self.now) else {
            return;
        };
        while let Some(message) = messages.next() {
            match message {
                Message::Host(_) if !is_known => return,
                Message::Host(HostMessage::Started(start)) => {
                    self.root.process.started = self.root.process.started.max(start)
                }
                Message::Host(_) if !self.host.is_settled_in => return,
                Message::Host(HostMessage::Group(group)) if self.host.groups.contains_key(&group) => {
                    self.with(group, |state, process, effects| {
                        while let Some(message) = messages.next_if(|next| !matches!(next, Message::Host(_))) {
                            state.take_message(process, now, (from, None), message, effects);
                        }
                    });
                }
                Message::Host(HostMessage::Group(_)) => return self.root.state.count_stranger(),
                // It is asked again, and meanwhile the sender passes on its decrees.
                Message::Host(HostMessage::Found { id, .. } | HostMessage::Inform { id, .. })
                    if self.may_lack_map(hello.as_ref().map(|hello| hello.epoch), id.at) => {}
                Message::Host(message) => self.on_message(from, message),
                message => self.root.state.take_message(
                    &mut self.root.process,
                    now,
                    (from, hello.as_ref()),
                    message,
                    &mut self.host.of_root,
                ),
            }
        }
    }

    /// Takes in a message between hosts. Only a member of a group may speak for it.
    pub(super) fn on_message(&mut self, from: NodeId, message: HostMessage) {
        let speaks_for = |group| self.host.layout.members(group).contains(&from);
        let holds = |group| self.host.groups.get(&group).is_some_and(|group| group.node.is_member());
        let stores = |group| self.host.groups.get(&group).is_some_and(|group| group.holds());
        // Learners and former members evaluate too. One that could run a record forbids voiding it.
        let may_store = |group| speaks_for(group) || speaks_for(GroupId::ROOT) && self.host.groups.contains_key(&group);
        match message {
            HostMessage::Give { giver, receiver, given } if speaks_for(giver) && stores(receiver) => {
                self.out.tasks.push((receiver, Task::Receive(giver, given)));
            }
            HostMessage::Want {
                giver,
                receiver,
                records,
            } if may_store(receiver) && holds(giver) => {
                self.on_want(giver, (from, receiver), records);
            }
            HostMessage::Ended { home, settlements } if speaks_for(home) => {
                settlements.into_iter().for_each(|settlement| self.on_ended(settlement));
            }
            HostMessage::Read { group, id, query } if id.front == from && speaks_for(GroupId::ROOT) && holds(group) => {
                let query = self.host.reading.shared(query);
                self.on_asked(group, id, Task::Read(id, query));
            }
            HostMessage::Fetch(group, id, query) if id.front == from && speaks_for(GroupId::ROOT) && holds(group) => {
                let query = self.host.reading.shared(query);
                self.on_asked(group, id, Task::Fetch(id, query));
            }
            HostMessage::Found { group, id, values } if speaks_for(group) => self.on_found(group, id, values),
            HostMessage::Stranded { group, epoch } if speaks_for(GroupId::ROOT) && holds(group) => {
                let now = self.now.monotonic;
                self.with(group, |state, _, _| state.epochs.on_stranded(epoch, now));
            }
            HostMessage::Inquire {
                group,
                run,
                request,
                question,
            } if speaks_for(GroupId::ROOT) && holds(group) => {
                let at = self.host.groups[&group].node.evaluated().min(self.host.mapped_upto);
                let id = ReadId {
                    at,
                    front: from,
                    run,
                    request,
                };
                self.out.tasks.push((group, Task::Inquired(id, *question)));
            }
            HostMessage::Inform { group, id, answer } if speaks_for(group) => {
                if self.is_own(id) {
                    self.out.tasks.push((group, Task::Informed(id.request, *answer)));
                }
            }
            HostMessage::Sums(group, sums) if speaks_for(group) => {
                sums.into_iter().for_each(|sum| self.on_sum((from, group), sum))
            }
            HostMessage::Mismatches(all) if speaks_for(GroupId::ROOT) => {
                all.into_iter().for_each(|mismatch| self.on_mismatch(mismatch))
            }
            HostMessage::Keeps(group, above) if speaks_for(group) => {
                if let Some(group) = self.host.groups.get_mut(&group) {
                    group.on_keeps(from, above, self.now.monotonic);
                }
            }
            HostMessage::Prices(group, prices) if speaks_for(group) => self.on_prices(prices),
            HostMessage::Stopped(at, evaluators) if speaks_for(GroupId::ROOT) => {
                let stopped = &mut self.host.stopped;
                stopped.note(at, evaluators.into_iter().collect(), self.now.monotonic);
            }
            _ => self.root.state.count_stranger(),
        }
    }

    pub(super) fn on_news(&mut self, group: GroupId, news: News) {
        let node = &self.host.groups[&group].node;
        match news {
            News::Deleted => self.host.group_mut(group).holding = Holding::No,
            // The snapshot that is being installed takes the place of these batches.
            News::Node(Input::Evaluated(_)) if node.handed().is_none() => {}
            News::Node(input) => {
                if let Input::Restored { bound } = input {
                    self.host.group_mut(group).sums = Sums::above(bound);
                }
                self.take_in(group, input);
            }
            News::Summed(sums) => self.host.group_mut(group).sums.add(sums),
            News::Forgotten(at) => self.with(group, |state, _, _| state.on_forgotten(at.hlc)),
            News::Missing(missing) => missing
                .into_iter()
                .for_each(|(giver, records)| self.ask(group, giver, records)),
            // Only members speak for a group, and one that may be wrong tells nothing of its state.
            _ if !node.is_member() || node.check_answers(self.now.monotonic).is_err() => {}
            News::Ended(settlements) => self.tell_fronts(group, settlements),
            News::Priced(prices) => {
                for priced @ (Timestamp { node: front, .. }, _) in prices {
                    match self.host.layout.beside(front, group) == self.root.id() {
                        _ if front == self.root.id() => self.on_prices(vec![priced]),
                        true => self.host.frames.add(front, HostMessage::Prices(group, vec![priced]), 0),
                        false => {}
                    }
                }
            }
            News::Gave(gifts) => self.push(group, &gifts),
            News::Answered(to, given) => self.give(group, to, given),
            News::Informed(id, answer) => {
                let (bytes, answer) = (answer.as_bytes().len(), Box::new(answer));
                let frames = &mut self.host.frames;
                frames.add(id.front, HostMessage::Inform { group, id, answer }, bytes);
            }
            News::Found(id, values) => {
                let bytes = values.as_ref().map_or(0, Values::weight);
                let frames = &mut self.host.frames;
                frames.add(id.front, HostMessage::Found { group, id, values }, bytes);
            }
        }
    }

    /// Passes outcomes on to their coordinators. One that is a member sees them itself, and any
    /// other hears from the member in its zone. The rest speak up if that member is behind, or if
    /// the front has issued the transaction again.
    fn tell_fronts(&mut self, home: GroupId, settlements: Vec<Settlement>) {
        let mut elsewhere = BTreeMap::<NodeId, Vec<_>>::new();
        for settlement in settlements {
            match self.host.layout.members(home).contains(&settlement.record.node) {
                true => self.on_ended(settlement),
                false => elsewhere.entry(settlement.record.node).or_default().push(settlement),
            }
        }
        for (front, mut settlements) in elsewhere {
            let (teller, group) = (self.host.layout.beside(front, home), &self.host.groups[&home]);
            if teller != self.root.id() {
                settlements.retain(|ended| {
                    ended.record != ended.effective || group.is_behind(teller, ended.record.hlc) || !is_kept(ended)
                });
            }
            let frames = &mut self.host.frames;
            frames.add_list(front, settlements, codec::encoded_len, |settlements| {
                HostMessage::Ended { home, settlements }
            });
        }
    }
}

/// Whether another record of the same transaction would show as a repetition of this one.
fn is_kept(ended: &Settlement) -> bool {
    let is_refused = matches!(
        ended.outcome,
        Outcome::Aborted(Abort::Expired { .. } | Abort::FromFuture { .. } | Abort::IdTaken { .. })
    );
    !is_refused && !ended.outcome.is_void()
}
