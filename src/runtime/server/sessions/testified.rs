//! Serves attempts at quorum reads: the node testifies, reads a snapshot that covers its testimony,
//! and returns both. See `docs/internals/protocol.md#quorum-reads`.

use std::sync::Arc;

use super::{Arrival, Session, encoded};
use crate::net::{Duty, Later};
use crate::runtime::mail::calls::Testifying;
use crate::runtime::remote::allowed::check;
use crate::runtime::remote::wire::{Answered, QuorumAttempt, Request, Response};
use plimsoll_core::table::walk::omit_entries;
use plimsoll_engine::client::quorum_read::testified_mode;
use plimsoll_engine::engine::Answer;
use plimsoll_protocol::node::witness::Testimony;

/// How the result of such a read differs from that of any other.
#[derive(Clone, Copy)]
pub(super) struct Testified {
    testimony: Option<Testimony>,
    omits_entries: bool,
}

impl Testified {
    pub(super) fn complete(self, Answered { mut response, held }: Answered) -> Answered {
        if let Response::Rows(Ok(page)) = &mut response
            && self.omits_entries
            && page.end.is_none()
        {
            omit_entries(&mut page.found.ranges);
        }
        if let Some(testimony) = self.testimony {
            response = response.with_testimony(testimony);
        }
        Answered { response, held }
    }
}

impl Session {
    pub(super) fn take_testified(
        &self,
        arrival: &Arrival,
        mut request: Request,
        QuorumAttempt { omits_entries }: QuorumAttempt,
        duty: Duty,
    ) -> Option<Later> {
        let testimony = self.served.replica.testimony();
        let (mode, _) = request
            .snapshot_mut()
            .expect("only a read or a dry run is such an attempt");
        *mode = testified_mode(*mode, testimony);
        let testified = Testified {
            testimony,
            omits_entries,
        };
        let protocol = self.protocol;
        let respond = move |answer: Answer| encoded(protocol, testified.complete(answer.into()));
        // A node that testifies also serves, so the engine would have nothing to add.
        if let Some(answer) = testimony.and_then(|_| self.read_at_once(&request)) {
            duty.answer(respond(answer));
            return None;
        }
        let session = Self {
            respond: Arc::new(respond),
            testified: Some(testified),
            ..self.for_one(self.calls.testifying(Testifying::default()))
        };
        Arc::new(session).take_request(arrival, request, duty)
    }

    /// The answer to a read that the caller may make, if it is short, evaluated and in memory.
    fn read_at_once(&self, request: &Request) -> Option<Answer> {
        let (Request::Read { mode, query, .. }, Ok(())) = (request, check(&self.caller, request)) else {
            return None;
        };
        self.served.started.get()?;
        self.calls
            .reader()
            .get()?
            .answer_testified(*mode, query, &self.client.share)
    }
}
