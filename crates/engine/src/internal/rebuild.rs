//! What a shell needs to make a new database from the replicas of a stopped one.

pub use crate::replica::rebuild::{
    Division, Evaluate, Executable, Gathered, RebuildError, Source, Sources, Stage, Workspace, check_divisible, divide,
    gather, gather_by,
};
