//! The hash by which a model check distinguishes the states of a node.
//!
//! It includes everything that a step can depend on, times too. The checker decides how time
//! passes, and so how many states there are. Two things are left out: what no step reads (the
//! counters), and what never changes in a run (the configuration).

use std::hash::{Hash, Hasher};

use super::{Epochs, GroupState, Links, Node, Process};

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
            // These have an effect only under an engine.
            is_following: _,
            lead: _,
        } = process;
        let GroupState {
            config: _,
            profile: _,
            epochs,
            replica,
            front,
            links,
            log,
            last_step,
            has_groups,
            counters: _,
            traces: _,
            planted,
        } = group;
        let Epochs {
            history,
            period,
            succession,
            ended,
            decrees,
            // It follows from the decrees.
            skipped: _,
            installing,
            reconfiguration,
            bounds: _,
            promises,
            keeps_promises: _,
            moves,
        } = epochs;
        let Links {
            schedule,
            parking,
            outbox,
            guests,
            due: _,
            peers,
        } = links;
        (identity, time, clock.last(), clock.ceiling(), floor, started).hash(state);
        (ceiling_asked, ceiling_took, mark, pacing, declarations).hash(state);
        succession.fingerprint(liveness, state);
        (history, period, ended, decrees, installing, reconfiguration).hash(state);
        (schedule, parking, outbox, guests, peers, promises, moves).hash(state);
        (replica, front, log, last_step, has_groups, planted).hash(state);
    }
}
