//! The tests of the library in one program, which is built in a fraction of the time that a program
//! for each file takes. `cargo test --test all clocks` runs those of `clocks.rs`.
//!
//! Programs of their own are `house`, which needs nothing of the library, `arrow`, which needs its
//! feature, and `codec_allocation`, which counts allocations.

mod arbitrary;
mod cluster;
mod loopback;
mod records;
mod shape;
mod stepped;

mod arguments;
mod attribute;
mod cadence;
mod captures;
mod changes;
mod checkpoint;
mod clocks;
mod code;
mod codec;
mod codec_golden;
mod embedded;
mod epochs;
mod executor;
mod flush;
mod forwarding;
mod found;
mod identity;
mod lattice;
mod leases;
mod membership;
mod nodes;
mod parking;
mod pipeline;
mod placement;
mod poison;
mod protocol;
mod pruning;
mod reads;
mod resolve;
mod roles;
mod send;
mod shares;
mod skip;
mod sleep;
mod snapshots;
mod traces;
mod upgrade;
mod watch;

#[path = "advice/main.rs"]
mod advice;
#[path = "deploys/main.rs"]
mod deploys;
#[path = "groups/main.rs"]
mod groups;
#[path = "invariants/main.rs"]
mod invariants;
#[path = "net/main.rs"]
mod net;
#[path = "once/main.rs"]
mod once;
#[path = "open/main.rs"]
mod open;
#[path = "recovery/main.rs"]
mod recovery;
#[path = "staged/main.rs"]
mod staged;
#[path = "storage/main.rs"]
mod storage;
#[path = "store/main.rs"]
mod store;
#[path = "table/main.rs"]
mod table;
#[path = "thunks/main.rs"]
mod thunks;
#[path = "values/main.rs"]
mod values;
