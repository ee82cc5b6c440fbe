//! What the builders and the offline tools both need: the stores in a data directory, the machine's
//! resources, the registered thunks, and the errors of opening.

mod executable;
pub(crate) mod failure;
pub(crate) mod folders;
pub(crate) mod group_folders;
pub(crate) mod inspection;
mod library;
pub(crate) mod machine;
pub(crate) mod mathematics;
pub(crate) mod storage;
pub(crate) mod thunks;
