//! The parts of a frame. With groups, a marker stands before the messages of each group, and they
//! end at the next message of the host. All others belong to the root group.
//!
//! Whatever copies or divides a frame must keep each message behind its marker. Otherwise a group's
//! row would count as one of the root group, and raise its watermark wrongly.

use plimsoll_core::id::GroupId;
use plimsoll_protocol::message::{HostMessage, Message};

/// Follows a frame from message to message.
#[derive(Default)]
pub(super) struct Sections(Option<GroupId>);

impl Sections {
    /// The group of the next message. A marker belongs to the group that it names.
    pub(super) fn group_of(&mut self, message: &Message) -> GroupId {
        if let Message::Host(of_host) = message {
            self.0 = match of_host {
                HostMessage::Group(group) => Some(*group),
                _ => None,
            };
        }
        self.0.unwrap_or(GroupId::ROOT)
    }
}

pub(super) fn is_marker(message: &Message) -> bool {
    matches!(message, Message::Host(HostMessage::Group(_)))
}

/// Divides a frame into its head, which every part of it must begin with, and the rest. The head
/// names the sender, and explains its promises.
fn head_of(messages: &[Message]) -> (&[Message], &[Message]) {
    let is_head = |message: &&Message| matches!(message, Message::Hello(_) | Message::Host(HostMessage::Started(_)));
    messages.split_at(messages.iter().take_while(is_head).count())
}

/// The messages after the head, each with its group, and without the markers.
pub(super) fn body_of(messages: &[Message]) -> impl Iterator<Item = (GroupId, &Message)> {
    let mut sections = Sections::default();
    let body = head_of(messages).1.iter();
    let body = body.map(move |message| (sections.group_of(message), message));
    body.filter(|(_, message)| !is_marker(message))
}

/// A frame with the head of `messages`, and this body. The messages of the root group, other than
/// those of the host, must come first.
pub(super) fn with_body<'a>(
    messages: &[Message],
    body: impl IntoIterator<Item = (GroupId, &'a Message)>,
) -> Vec<Message> {
    let (mut frame, mut last) = (head_of(messages).0.to_vec(), GroupId::ROOT);
    for (group, message) in body {
        if std::mem::replace(&mut last, group) != group && group != GroupId::ROOT {
            frame.push(Message::Host(HostMessage::Group(group)));
        }
        frame.push(message.clone());
    }
    frame
}

/// Two frames that say together what this one does; `None` if it has only one message.
pub(super) fn halves(messages: &[Message]) -> Option<[Vec<Message>; 2]> {
    let body: Vec<_> = body_of(messages).collect();
    let (first, second) = body.split_at(body.len() / 2);
    (!first.is_empty()).then(|| [first, second].map(|half| with_body(messages, half.iter().copied())))
}
