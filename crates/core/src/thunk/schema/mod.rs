//! The JSON forms of types that are known by their `Deserialize` alone, for OpenAPI and for
//! generated clients. Tests: `http/src/schema.rs`.

pub mod explorer;
pub mod merge;
pub mod probe;
pub mod types;
