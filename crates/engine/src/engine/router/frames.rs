//! Routes what a peer has sent to the host and to the parts of the engine.

use super::Engine;
use crate::engine::call::Caller;
use crate::engine::context::Step;
use crate::engine::legacy::homes::Homes;
use crate::engine::legacy::records;
use crate::engine::messages::Effect;
use crate::engine::peer::{Frame, PeerMessage};
use plimsoll_core::id::NodeId;
use plimsoll_protocol as protocol;

impl<C: Caller> Engine<C> {
    pub(super) fn on_frame(&mut self, step: &mut Step<'_, C>, from: NodeId, mut frame: Frame) {
        let (now, at) = (step.now, step.now.monotonic);
        let wanted_records = records::on_frame(&self.cx, from, &mut frame, now, step.effects);
        let Frame {
            messages,
            envelope,
            notices,
            ..
        } = frame;
        self.step_node(step, protocol::Input::Receive { from, messages });
        // The node has validated the sender by now.
        if !self.cx.unheard.is_empty() && self.cx.root.trusts(from) {
            self.cx.unheard.remove(&from);
        }
        for notice in notices {
            if self.cx.root.trusts(from) {
                self.cx.host.on_notice(from, notice, at);
            }
        }
        let Some(envelope) = envelope.filter(|_| self.cx.root.trusts(from)) else {
            return;
        };
        if let Some((group, request)) = wanted_records
            && let Some(request) = records::unless_at_end(&self.cx, group, request, now, step.effects)
        {
            let resources = &self.admission.resources;
            self.repair
                .serve_records(&mut self.cx, resources, (group, request), now, step.effects);
        }
        let (cx, deploys, source) = (&mut self.cx, &mut self.deploys, (from, envelope.incarnation));
        match envelope.message {
            PeerMessage::WantResults(wanted) => deploys.following.on_wanted(cx, (from, wanted), now, step.effects),
            PeerMessage::Results { asked, start, bytes } => {
                let work = deploys.following.on_results(cx, (source, asked), (start, &bytes), at);
                step.emit(work.map(Effect::Work));
            }
            PeerMessage::EndOfResults(asked, exposure) => deploys.following.on_end(cx, (source, asked), exposure, at),
            PeerMessage::Active(active) => deploys.builds.on_announced(cx, from, active),
            PeerMessage::Deploy(message) => deploys.on_message(cx, (from, message), now, step.effects),
            PeerMessage::WantHomesSince => Homes::on_wanted(cx, from, now, step.effects),
            PeerMessage::HomesSince(since) => _ = cx.findings.homes_by_id_since.set(since),
            PeerMessage::WantLastSwitch => Homes::on_switch_wanted(cx, from, now, step.effects),
            PeerMessage::LastSwitch(switch) => Homes::on_switch_told(cx, switch),
            PeerMessage::Repair(group, message) => self.repair.on_message(cx, (from, group, message), step.effects),
        }
    }
}
