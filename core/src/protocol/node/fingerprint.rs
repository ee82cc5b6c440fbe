//! The hash by which a model check distinguishes the states of a node.
//!
//! It includes everything that a step can depend on, times too. The checker decides how time
//! passes, and so how many states there are. Two things are left out: what no step reads (the
//! counters), and what never changes in a run (the configuration).

use std::hash::{Hash, Hasher};

use super::Node;

/// Two nodes with one configuration and one hash behave alike from now on, except for collisions.
impl Hash for Node {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // There is no `..` here, so a new field does not compile before it is considered.
        let Self {
            config: _,
            profile: _,
            door,
            time,
            clock,
            ceiling_asked,
            ceiling_took,
            period,
            pacing,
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
            mark,
            outbox,
            due: _,
            last_step,
            is_resigning,
            has_resigned,
            reconfiguration,
            guests,
            transfer,
            declarations,
            hosted,
            bounds: _,
            counters: _,
            traces: _,
            planted,
        } = self;
        (door, hosted, time, clock.last(), clock.ceiling()).hash(state);
        (ceiling_asked, ceiling_took, period, pacing, parking, evaluation).hash(state);
        (submissions, forwarding, reads, agreement, quarantine, succession).hash(state);
        (ended, decrees, installing, held_back, log, mark, outbox, last_step).hash(state);
        (
            is_resigning,
            has_resigned,
            reconfiguration,
            guests,
            transfer,
            declarations,
            planted,
        )
            .hash(state);
    }
}
