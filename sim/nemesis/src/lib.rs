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
//! | `clocks` | one wrong clock after the other, and what the others keep of their throughput |
//! | `outages` | faults that hit all nodes alike, and a lost majority |
//! | `kills` | a node killed at each step of a transfer over two groups |
//! | `deploys` | rollouts and rollbacks of a user's program |
//! | `losses` | what a commit takes while the links lose something |
//! | `gaps`, `limp` | what a node that dies or limps costs the clients of the others, and its own |
//! | `trial`, `usage`, `probes` | measurements from which the simulator takes its costs |
//! | `callers` | the clients of these three, which note how long each call took |
//! | `run`, `report`, `journal` | all of it together, and what is told of it |

mod budget;
mod callers;
mod clocks;
mod cluster;
mod deploys;
mod disk;
mod fault;
#[cfg(test)]
mod frames_tests;
mod gaps;
mod journal;
mod judge;
mod kills;
mod limp;
mod links;
mod load;
mod losses;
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

pub use clocks::{ClockSettings, Kept, Trial, clocks};
pub use deploys::{deploys, deploys_across};
pub use fault::Class;
pub use gaps::{Cost, GapSettings, Kind, gaps, summary};
pub use judge::{Bounds, Judgement, Tally};
pub use kills::kills;
pub use losses::{LossSettings, Waited, losses};
pub use outages::outages;
pub use probes::probes;
pub use run::{Report, Settings, run, run_across, run_with_groups};
pub use trial::trial;
pub use trouble::Trouble;
