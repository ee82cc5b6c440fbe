//! Generated from the release by `surface.py`. An error here is one in users' programs.

fn any<T>() -> T { unreachable!() }
const _: fn() = || { use plimsoll::action::ActionError as T; let (T::Retry { 0: _ } | T::Fail { 0: _ } | _): T = any(); };
const _: fn() = || { use plimsoll::action::Failed as T; let (T::Refused { 0: _ } | T::Unknown { 0: _ } | _): T = any(); };
const _: fn() = || { use plimsoll::action::Pending as T; let T { name: _, arguments: _, due: _, is_leased: _, attempts: _, error: _, .. }: T = any(); };
const _: fn() = || { use plimsoll::macros::Returns as T; let _: T<()> = T { 0: any() }; };
const _: fn() = || { use plimsoll::runtime::FeedBatch as T; let T { rows: _, mark: _, starts_over: _, .. }: T<(), ()> = any(); };
const _: fn() = || { use plimsoll::runtime::FeedError as T; let (T::Superseded { 0: _ } | T::Read { 0: _ } | T::Submit { 0: _ } | T::Row { 0: _ } | _): T = any(); };
const _: fn() = || { use plimsoll::runtime::Rebuilt as T; let T { at: _, replayed: _, left_out: _, cut_short: _, missing: _, members: _, groups_without_majority: _, torn: _, .. }: T = any(); };
const _: fn() = || { use plimsoll::runtime::WorkerError as T; let (T::NoActions {  } | T::NotRegistered { 0: _ } | T::AtOnce { 0: _ } | T::Denied { 0: _ } | T::Unavailable { 0: _ } | _): T = any(); };
const _: fn() = || { use plimsoll::thunk::RegistryError as T; let (T::Twice { 0: _ } | T::Name { name: _, bytes: _ } | T::Reserved { name: _ } | T::TooMany {  } | T::Table { table: _, why: _ } | T::QueryTwice { 0: _ } | T::ActionTwice { 0: _ } | T::FeedTwice { 0: _ } | _): T = any(); };
