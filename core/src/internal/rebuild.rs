//! What a shell needs to make a new database from the replicas of a stopped one.

pub use crate::replica::rebuild::{
    Evaluate, Executable, Gathered, RebuildError, Source, Sources, Workspace, gather, gather_by,
};
