//! The engine and its messages, for the runtime and the simulator.

pub use crate::engine::{
    Call, Done, DryRunRequest, Effect, Engine, Frame, Input, Question, ReaderRepair, Relayed, RepairReport, Report,
    RunReader, RunWorker, Task, Work, WorkerRepair,
};
