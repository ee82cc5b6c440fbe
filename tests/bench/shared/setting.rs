//! The settings of a benchmark, which its script passes on as environment variables.

pub(crate) fn setting(name: &str, or: u64) -> u64 {
    std::env::var(name).map_or(or, |text| text.parse().expect(name))
}
