//! The engine and its messages, for the runtime and the simulator.

pub use crate::engine::{
    Call, Done, DryRunRequest, Effect, Engine, Frame, Input, Question, ReaderRepair, Relayed, RepairReport, Report,
    RunReader, RunWorker, Task, Work, WorkerRepair,
};

/// How long a process that shuts down waits for the answer to [`Call::Resign`].
pub const RESIGN_PATIENCE: std::time::Duration = std::time::Duration::from_secs(5);
