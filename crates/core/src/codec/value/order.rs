//! Recognises hash maps and hash sets, whose elements the writer puts into one order.
//!
//! Serde does not say whether a collection has an order, but it hands the collection itself to the
//! writer. So the writer knows these two by the names of their types.

use super::dialect::follows;
use crate::rules::Rules;

/// Hashers without a random key. Up to level 6 their collections keep their own order, although
/// that depends on the order of insertion.
const FIXED_HASHERS: [&str; 4] = [
    "BuildHasherDefault<",
    "FxBuildHasher",
    "FixedState",
    "Xxh3DefaultBuilder",
];

/// What the type of a collection says about the order of its elements.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Order {
    /// It is part of the value.
    Own,
    /// Equal collections may have different ones.
    Hashed,
    /// Nothing, because serde has buffered the elements, as it does in a flattened enum.
    Unknown,
}

impl Order {
    #[inline]
    pub(super) fn of<T>() -> Self {
        let name = std::any::type_name::<T>();
        if name.ends_with("::ser::content::Content>") && follows(Rules::Level7) {
            Self::Unknown
        } else if !name.starts_with("&alloc::") && !name.starts_with("&[") && is_hashed(name) {
            Self::Hashed
        } else {
            Self::Own
        }
    }
}

fn is_hashed(name: &str) -> bool {
    let Some((path, parameters)) = name.split_once('<') else {
        return false;
    };
    let is_hash_table = path.ends_with("::HashMap") || path.ends_with("::HashSet");
    is_hash_table && (follows(Rules::Level7) || !is_fixed(last_parameter(parameters)))
}

fn is_fixed(hasher: &str) -> bool {
    let own = &hasher[..hasher.find('<').map_or(hasher.len(), |place| place + 1)];
    // The default keys of this hasher are drawn once in each process.
    FIXED_HASHERS.iter().any(|fixed| own.ends_with(fixed)) && !hasher.contains("ahash::")
}

/// The last of the parameters of a type, which stand before its closing bracket.
fn last_parameter(parameters: &str) -> &str {
    let parameters = parameters.strip_suffix('>').unwrap_or(parameters);
    let mut depth = 0;
    let comma = parameters.rfind(|character| {
        depth += i32::from(matches!(character, '>' | ')')) - i32::from(matches!(character, '<' | '('));
        character == ',' && depth == 0
    });
    comma.map_or("", |comma| &parameters[comma + 1..])
}
