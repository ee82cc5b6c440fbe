//! The macros of Plimsoll. Their documentation is in `plimsoll::prelude`.

mod action;
mod arguments;
mod hash;
mod history;
mod holder;
mod indexes;
mod key;
mod keys;
mod row;
#[cfg(test)]
mod tests;
mod thunk;
mod totals;

use proc_macro::TokenStream;

/// Makes a transaction of a function. See `plimsoll::prelude::thunk`.
#[proc_macro_attribute]
pub fn thunk(attribute: TokenStream, item: TokenStream) -> TokenStream {
    let expanded = thunk::expand(attribute.into(), item.into());
    expanded.unwrap_or_else(|error| error.into_compile_error()).into()
}

/// Makes a query of a function. See `plimsoll::prelude::query`.
#[proc_macro_attribute]
pub fn query(attribute: TokenStream, item: TokenStream) -> TokenStream {
    let expanded = thunk::expand_query(attribute.into(), item.into());
    expanded.unwrap_or_else(|error| error.into_compile_error()).into()
}

/// Makes an action of an async function.
#[proc_macro_attribute]
pub fn action(attribute: TokenStream, item: TokenStream) -> TokenStream {
    let expanded = action::expand(attribute.into(), item.into());
    expanded.unwrap_or_else(|error| error.into_compile_error()).into()
}

/// Makes a key of a struct or an enum. See `plimsoll::table::TableKey`.
#[proc_macro_derive(TableKey)]
pub fn table_key(item: TokenStream) -> TokenStream {
    let expanded = key::expand(item.into());
    expanded.unwrap_or_else(|error| error.into_compile_error()).into()
}

/// Makes a row of a struct. See `plimsoll::table::Row`.
#[proc_macro_derive(Row, attributes(row))]
pub fn row(item: TokenStream) -> TokenStream {
    let expanded = row::expand(item.into());
    expanded.unwrap_or_else(|error| error.into_compile_error()).into()
}
