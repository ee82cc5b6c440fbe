//! The items of `plimsoll_http`, the variants of its enums, and its methods.

const _: () = { use plimsoll_http::{Access, CallError, InvalidTokens, Tokens, call, router, serve, serve_tls, shown}; };
const _: () = { use plimsoll_http::shown::{Standing, committed, distant, not_answered, resolution, silent, status,
    trace, word}; };
const _: () = { use plimsoll_http::Access::{Closed, Machine, Open, Tokens}; };
const _: () = { use plimsoll_http::CallError::{Format, Submit, Trailing, Version}; };
const _: () = { use plimsoll_http::InvalidTokens::{Line, Name, None, Short, Twice}; };
const _: fn() = || { use plimsoll_http::shown::Standing as T; let _ = (T::of); };
