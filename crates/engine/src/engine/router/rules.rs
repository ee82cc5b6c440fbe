//! Routes late rules to the host, and a new map to the parts that go by it.

use std::sync::Arc;

use super::Engine;
use crate::engine::call::Caller;
use crate::engine::callers::Waiting;
use crate::engine::context::Step;
use crate::engine::messages::Effect;
use plimsoll_core::groups::implied::with_local_indexes;
use plimsoll_core::groups::{Layout, Rule};
use plimsoll_protocol::host::HostInput;
use plimsoll_protocol::{ChangeError, Input, Refusal, Reply};

impl<C: Caller> Engine<C> {
    /// Takes an operator's rules, which are added together or not at all.
    pub(super) fn on_place(&mut self, step: &mut Step<'_, C>, caller: C, rules: Vec<Rule>) {
        let rules = with_local_indexes(&self.cx.registry, self.cx.host.layout().map(), rules);
        self.place(step, Waiting::Change(caller), vec![rules]);
    }

    pub(super) fn place(&mut self, step: &mut Step<'_, C>, waiting: Waiting<C>, sets: Vec<Vec<Rule>>) {
        let (request, cx) = (self.callers.wait(&mut self.cx, waiting), &mut self.cx);
        if let Err(error) = cx.host.place(&cx.root, request, sets, step.now.monotonic) {
            self.on_reply(step, request, Reply::Refused(ChangeError::from(error).into()));
        }
    }

    /// Takes a new map, before any record or read that needs it is handed out.
    #[cold]
    pub(super) fn on_remapped(&mut self, step: &mut Step<'_, C>, layout: Arc<Layout>) {
        self.cx.pipeline.set_layout(Arc::clone(&layout));
        self.reads.inquiries.on_remapped(layout.map().all());
        // L-4: these have their marks, and the host has not seen them yet.
        for input in std::mem::take(&mut self.cx.inputs) {
            match input {
                HostInput::Node(Input::Submit { request, transaction })
                    if layout.names_late_keys(&transaction.footprint) =>
                {
                    self.on_reply(step, request, Reply::Refused(Refusal::Behind { node: self.cx.id() }));
                }
                input => self.cx.inputs.push(input),
            }
        }
        step.emit(Effect::Remapped(layout));
    }
}
