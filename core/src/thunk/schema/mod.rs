//! The JSON forms of types that are known by their `Deserialize` alone, for OpenAPI and for
//! generated clients. Tests: `http/src/schema.rs`.

pub(crate) mod explorer;
pub(crate) mod merge;
pub(crate) mod probe;
pub(crate) mod types;
