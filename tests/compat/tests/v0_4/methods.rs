//! Generated from the release by `surface.py`. An error here is one in users' programs.

const _: fn() = || { use plimsoll::action::ActionId as T; let _ = (T::cancel); };
const _: fn() = || { use plimsoll::table::FeedMark as T; let _ = (T::generation, T::position); };
const _: fn() = || { use plimsoll_http::Tokens as T; let _ = (T::replace); };
const _: fn() = || { use plimsoll_http::typed::Typed as T; let _ = (T::key, T::of, T::range, T::row); };
const _: fn() = || { use plimsoll_sim::Kit as T; let _ = (T::check, T::clients, T::deploying, T::fail_on_stall, T::faults, T::groups, T::name, T::new, T::nodes, T::run, T::sometimes, T::spares, T::staging, T::swarm, T::swarm_faults); };
