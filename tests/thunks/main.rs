//! Thunks through the public door: what an evaluation shows and refuses, the built-in thunks, the
//! registry and admission.

mod admission;
mod builtin;
mod cost;
mod database;
mod draws;
mod faults;
mod intents;
mod operators;
mod own_writes;
mod probation;
mod rogue;
mod twice;
