//! The items of `plimsoll_cli`, the variants of its enums, and its methods.

const _: () = { use plimsoll_cli::{main_with, registry}; };
