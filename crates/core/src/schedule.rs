//! Transactions that run at a later time.

pub use crate::thunk::job::Summary;
pub use crate::thunk::job::{Failure, Job, JobId};

use crate::table::{KeyError, Table, TableKey};
use crate::thunk::job;

/// The jobs that wait for their time.
pub const JOBS: Table<JobId, Job> = Table::new(job::JOBS);

/// The last failure of each job that has had one. It stays until it is deleted, or the job is
/// [cancelled](crate::thunk::Evaluation::cancel), or runs after its missing thunk was deployed.
pub const FAILURES: Table<JobId, Failure> = Table::new(job::FAILURES);

/// The sixteen bytes of the id.
impl TableKey for JobId {
    type Borrowed<'a> = Self;

    fn borrowed(&self) -> Self {
        *self
    }

    fn encode(key: Self, out: &mut Vec<u8>) {
        u128::encode(key.0, out);
    }

    fn decode(bytes: &mut &[u8]) -> Result<Self, KeyError> {
        u128::decode(bytes).map(Self)
    }

    fn describe(out: &mut Vec<u8>) {
        u128::describe(out);
    }
}
