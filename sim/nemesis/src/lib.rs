//! A nemesis for real processes: clusters of `plimsoll serve` on loopback, under faults that are
//! drawn from a seed.
//!
//! The simulator runs the core of the product in virtual time; this runs the product as it is: its
//! binary, its threads, its sockets and its files. [`run`](run()) makes one run: it starts the
//! nodes, lets clients work on them through the library, carries out the plan of the seed, reads
//! everything back from every node, and has the histories judged by the checkers of the workloads.
//! What it cannot do is make the same run twice: the plan is the same, what the machines make of it
//! is not.
//!
//! | module | its one idea |
//! |---|---|
//! | `fault`, `budget`, `plan` | what can happen, how much at once, and what does with a seed |
//! | `cluster`, `process`, `disk` | the nodes: their processes, folders, clocks and certificates |
//! | `links`, `proxy` | the network between them |
//! | `storm`, `observer` | the plan carried out, and whether nodes have recovered |
//! | `load`, `judge` | the clients, what they saw, and whether that is right |
//! | `outages` | faults that hit all nodes alike, and a lost majority |
//! | `kills` | a node killed at each step of a transfer over two groups |
//! | `deploys` | rollouts and rollbacks of a user's program |
//! | `trial`, `usage`, `probes` | measurements from which the simulator takes its costs |
//! | `callers`, `limp` | a trial's clients, which note how long each call took, and its slow node |
//! | `run`, `report`, `journal` | all of it together, and what is told of it |

mod budget;
mod callers;
mod cluster;
mod deploys;
mod disk;
mod fault;
#[cfg(test)]
mod frames_tests;
mod journal;
mod judge;
mod kills;
mod limp;
mod links;
mod load;
mod observer;
mod outages;
mod plan;
mod probes;
mod process;
mod proxy;
mod report;
mod run;
mod storm;
mod trial;
mod trouble;
mod usage;

pub use deploys::deploys;
pub use fault::Class;
pub use judge::{Bounds, Judgement, Tally};
pub use kills::kills;
pub use outages::outages;
pub use probes::probes;
pub use run::{Report, Settings, run};
pub use trial::trial;
pub use trouble::Trouble;
