//! Recognises hash maps and hash sets, whose elements the writer puts into one order.
//!
//! Serde does not say whether a collection has an order, but it hands the collection itself to the
//! writer. So the writer knows these two by the names of their types.

/// Hashers without a random key. Their collections have the same order in every process, and keep
/// it.
const FIXED_HASHERS: [&str; 4] = [
    "BuildHasherDefault<",
    "FxBuildHasher",
    "FixedState",
    "Xxh3DefaultBuilder",
];

/// Whether the order in a collection of this type differs from process to process.
#[inline]
pub(super) fn is_random<T>() -> bool {
    let name = std::any::type_name::<T>();
    !name.starts_with("&alloc::") && !name.starts_with("&[") && is_random_by_name(name)
}

fn is_random_by_name(name: &str) -> bool {
    let Some((path, parameters)) = name.split_once('<') else {
        return false;
    };
    let is_hashed = path.ends_with("::HashMap") || path.ends_with("::HashSet");
    is_hashed && !is_fixed(last_parameter(parameters))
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
