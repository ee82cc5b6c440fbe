//! The format of a data directory, which keeps out the releases that could not evaluate its log.

use plimsoll_core::thunk::Level;
use plimsoll_store::StoreError;

/// The number that an identity file states. It only rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Format(pub(super) u32);

/// The formats up to the floor, each with the number of its level. A later format has the same
/// number as its level.
const EARLIER: [(Format, u32); 6] = [
    (Format(1), 2),
    (Format(2), 3),
    (Format(3), 4),
    (Format(4), 5),
    (Format(5), 6),
    (Format::LIFTED, 6),
];

impl Format {
    /// That of a directory which runs at level 6 although its cluster has not agreed to.
    pub(super) const LIFTED: Self = Self(6);

    /// The format of a directory whose cluster has reached this level.
    pub fn of(level: Level) -> Self {
        let earlier = EARLIER.into_iter().find(|(_, number)| *number == level.number());
        earlier.map_or(Self(level.number()), |(format, _)| format)
    }

    /// The highest level whose records the log may hold.
    pub fn level(self) -> Level {
        let earlier = EARLIER.into_iter().find(|(format, _)| *format == self);
        Level::new(earlier.map_or(self.0, |(_, number)| number))
    }

    /// Refuses the format of a later release, and names `file` in the error.
    pub(super) fn check_known(self, file: String) -> Result<(), StoreError> {
        let latest = Self::of(Level::CURRENT);
        if self > latest {
            return Err(StoreError::Future {
                file,
                found: self.0,
                known: latest.0,
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These numbers are stored, and earlier releases compare them with their own.
    #[test]
    fn formats_mean_the_same_for_ever() {
        let formats = [2, 3, 4, 5, 6, 7].map(|level| Format::of(Level::new(level)).0);
        assert_eq!(formats, [1, 2, 3, 4, 5, 7]);
        let levels = [1, 2, 3, 4, 5, 6, 7].map(|format| Format(format).level().number());
        assert_eq!(levels, [2, 3, 4, 5, 6, 6, 7]);
    }
}
