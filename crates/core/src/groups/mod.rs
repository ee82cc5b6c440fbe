//! Partitioned data: which group owns a key, which nodes hold a group, and what groups tell each
//! other about a transaction.
//!
//! `docs/internals/groups.md` says why groups are correct.

mod claim;
mod claims;
mod contribution;
pub mod decreed;
mod forget;
pub mod implied;
pub mod keys;
mod late;
mod layout;
mod map;
mod marking;
mod note;
mod pairs;
mod planted;
mod rule;
pub mod seating;
mod set;
pub mod steering;

pub use crate::id::GroupId;
pub use crate::record::Route;
pub use claim::{Claim, Mode, Region};
pub use claims::{Claims, Lesson};
pub use contribution::{Contribution, Given, Unread, Values};
pub use forget::Forget;
pub use layout::Layout;
pub use map::{GroupMap, GroupsError, Location, is_always_for_all};
pub use note::{Fetch, Fetches, Note, Ran};
pub use pairs::{Mismatch, PairSum};
pub use planted::GroupBug;
pub use rule::Rule;
pub use seating::Seating;
pub use seating::SeatingError;
pub use set::GroupSet;
