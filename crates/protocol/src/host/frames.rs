//! The frames of one step: what all groups have for a peer travels together.

use std::collections::BTreeMap;

use super::super::Effect;
use super::super::message::{HostMessage, Message};
use super::super::node::Node;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::limits::APPEND_BYTES_MAX;
use plimsoll_core::time::{Monotonic, Now};

/// So many frames with contributions may leave in a tick, because dependent records wait for each.
const GIFTS_PER_TICK: u32 = 4;

/// Messages that leave at the end of the step.
#[derive(Clone, Debug, Default)]
pub(super) struct Frames {
    frames: Vec<Frame>,
    /// The emptied lists of earlier frames. A new one would be copied several times as it grows.
    spare: Vec<Vec<Message>>,
    /// From when on each peer may get another frame beside those of the root group, under load.
    extra_at: BTreeMap<NodeId, Monotonic>,
}

#[derive(Clone, Debug)]
struct Frame {
    to: NodeId,
    messages: Vec<Message>,
    /// The size of its large messages.
    bytes: usize,
    has_group: bool,
}

impl Frames {
    /// Adds what the node of a group sends.
    pub(super) fn add_group(&mut self, to: NodeId, group: GroupId, messages: Vec<Message>) {
        let bytes = messages.iter().map(|message| match message {
            Message::Append(append) | Message::Logged(append) => {
                append.records.iter().map(|record| record.weight()).sum()
            }
            Message::SnapshotChunk(_) | Message::Declared(_) => plimsoll_core::codec::encoded_len(message),
            _ => 0,
        });
        let frame = self.with_room(to, bytes.sum());
        frame.has_group = true;
        frame.messages.push(Message::Host(HostMessage::Group(group)));
        frame.messages.extend(messages);
    }

    /// Adds a message of the host, of about so many bytes.
    pub(super) fn add(&mut self, to: NodeId, message: HostMessage, bytes: usize) {
        self.with_room(to, bytes).messages.push(Message::Host(message));
    }

    /// Adds a list, in as many messages as its size needs.
    pub(super) fn add_list<T>(
        &mut self,
        to: NodeId,
        items: Vec<T>,
        weight: impl Fn(&T) -> usize,
        message: impl Fn(Vec<T>) -> HostMessage,
    ) {
        let (mut piece, mut bytes) = (Vec::new(), 0);
        for item in items {
            bytes += weight(&item);
            piece.push(item);
            if bytes >= APPEND_BYTES_MAX {
                self.add(to, message(std::mem::take(&mut piece)), std::mem::take(&mut bytes));
            }
        }
        if !piece.is_empty() {
            self.add(to, message(piece), bytes);
        }
    }

    fn with_room(&mut self, to: NodeId, bytes: usize) -> &mut Frame {
        let place = self.frames.iter().rposition(|frame| frame.to == to);
        let place = place.filter(|place| self.frames[*place].bytes + bytes <= APPEND_BYTES_MAX);
        let place = place.unwrap_or_else(|| {
            self.frames.push(Frame {
                to,
                messages: self.spare.pop().unwrap_or_default(),
                bytes: 0,
                has_group: false,
            });
            self.frames.len() - 1
        });
        self.frames[place].bytes += bytes;
        &mut self.frames[place]
    }

    /// When the first of the messages that wait may leave.
    pub(super) fn wake_at(&self) -> Option<Monotonic> {
        self.frames
            .iter()
            .filter_map(|frame| self.extra_at.get(&frame.to).copied())
            .min()
    }

    /// Removes and returns the messages of one frame to `to`.
    pub(super) fn take(&mut self, to: NodeId) -> Option<Vec<Message>> {
        let place = self.frames.iter().position(|frame| frame.to == to)?;
        Some(self.frames.remove(place).messages)
    }

    /// Appends the messages to the root group's frames in `effects`. The rest gets frames of its
    /// own. Under load a peer gets one such frame in a tick, and further messages wait.
    pub(super) fn send(&mut self, root: &Node, (raw, now): (Now, Now), effects: &mut Vec<Effect>) {
        if !root.is_introduced() {
            return self.frames.clear();
        }
        let started = Some(root.process.started).filter(|start| start.unix_millis() > now.wall.unix_millis());
        let started = started.map(|start| Message::Host(HostMessage::Started(start)));
        for effect in effects.iter_mut() {
            if let Effect::Send { to, messages } = effect {
                // It comes before the promises that it explains.
                let behind_hello = usize::from(matches!(messages.first(), Some(Message::Hello(_))));
                messages.splice(behind_hello..behind_hello, started.clone());
                if let Some(mut of_groups) = self.take(*to) {
                    messages.append(&mut of_groups);
                    self.spare.push(of_groups);
                }
            }
        }
        let (is_busy, now) = (root.is_busy(now.monotonic), now.monotonic);
        // The messages of a group left with a frame of the root group, unless they did not fit.
        let is_due = |frame: &mut Frame| !is_busy || frame.has_group || self.extra_at.get(&frame.to) <= Some(&now);
        for Frame { to, messages, .. } in Vec::from_iter(self.frames.extract_if(.., is_due)) {
            let gives = messages
                .iter()
                .any(|message| matches!(message, Message::Host(HostMessage::Give { .. })));
            self.extra_at.insert(
                to,
                now.plus(root.profile().active_tick / if gives { GIFTS_PER_TICK } else { 1 }),
            );
            let messages = root
                .introduction(to, raw)
                .into_iter()
                .chain(started.clone())
                .chain(messages)
                .collect();
            effects.push(Effect::Send { to, messages });
        }
    }
}
