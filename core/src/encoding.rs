//! The two traits of everything that Plimsoll stores and sends, under names of its own. So another
//! codec of the same format can replace the one behind them.
//!
//! The code that uses them is in [`codec`](crate::codec), which also exports them.

pub use bincode::{Decode, Encode};
