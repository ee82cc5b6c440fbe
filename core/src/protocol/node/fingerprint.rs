//! The hash by which a model check distinguishes the states of a node.
//!
//! It includes everything that a step can depend on, times too. The checker decides how time
//! passes, and so how many states there are. Two things are left out: what no step reads (the
//! counters), and what never changes in a run (the configuration).

use std::hash::{Hash, Hasher};

use super::{GroupState, Node, Process};

/// Two nodes with one configuration and one hash behave alike from now on, except for collisions.
impl Hash for Node {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // There is no `..` here, so a new field does not compile before it is considered.
        let Self { process, state: group } = self;
        let Process {
            identity,
            time,
            clock,
            floor,
            started,
            ceiling_asked,
            ceiling_took,
            mark,
            pacing,
            liveness,
            declarations,
        } = process;
        let GroupState {
            config: _,
            profile: _,
            history,
            period,
            schedule,
            parking,
            evaluation,
            submissions,
            forwarding,
            reads,
            agreement,
            quarantine,
            succession,
            ended,
            decrees,
            // It follows from the decrees.
            skipped: _,
            installing,
            held_back,
            log,
            outbox,
            due: _,
            last_step,
            is_resigning,
            has_resigned,
            reconfiguration,
            guests,
            transfer,
            hosted,
            allowance,
            bounds: _,
            counters: _,
            traces: _,
            planted,
        } = group;
        (identity, time, clock.last(), clock.ceiling(), floor, started).hash(state);
        (ceiling_asked, ceiling_took, mark, pacing, declarations).hash(state);
        succession.fingerprint(liveness, state);
        (history, hosted, allowance, period, schedule, parking, evaluation).hash(state);
        (submissions, forwarding, reads, agreement, quarantine).hash(state);
        (ended, decrees, installing, held_back, log, outbox, last_step).hash(state);
        (is_resigning, has_resigned, reconfiguration, guests, transfer, planted).hash(state);
    }
}
