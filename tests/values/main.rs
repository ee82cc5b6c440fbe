//! Users' types as values: whatever is written can be read, and whoever reads it reads what was
//! written.

mod changed;
mod largest;
mod named;
mod nested;
mod one_encoding;
mod stack;
mod unreadable;
