//! `history = ".."` of a row, and `audit(..)` of a thunk.

use proc_macro2::{TokenStream, TokenTree};
use quote::quote;
use syn::ext::IdentExt;
use syn::{Attribute, DataStruct, Error, Ident, LitStr};

use crate::arguments::Argument;

const UNITS: [(char, u32); 4] = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];

/// The call that makes a table keep its history for this time, such as `90d`.
pub(crate) fn keeping(time: &LitStr, data: &DataStruct) -> syn::Result<TokenStream> {
    let text = time.value();
    let seconds = UNITS.iter().find_map(|(unit, seconds)| {
        let count: u32 = text.strip_suffix(*unit)?.parse().ok()?;
        count.checked_mul(*seconds).filter(|seconds| *seconds > 0)
    });
    let Some(seconds) = seconds else {
        let message = "expected a number above 0 with the unit `s`, `m`, `h` or `d`, such as \"90d\"";
        return Err(Error::new(time.span(), message));
    };
    if data.fields.iter().flat_map(|field| &field.attrs).any(is_expiry) {
        let message = "a table cannot have both `history` and `expires`; delete its rows in a job instead";
        return Err(Error::new(time.span(), message));
    }
    Ok(quote!(.keeping_history(#seconds)))
}

fn is_expiry(attribute: &Attribute) -> bool {
    let list = attribute.meta.require_list().ok();
    let mut words = list
        .filter(|list| list.path.is_ident("row"))
        .into_iter()
        .flat_map(|list| list.tokens.clone());
    words.any(|word| matches!(word, TokenTree::Ident(word) if word == "expires"))
}

/// The statements that hand these arguments to the history of the rows that the thunk changes.
pub(crate) fn auditing(audited: &[Ident], thunk: &LitStr, arguments: &[Argument]) -> syn::Result<TokenStream> {
    let mut statements = TokenStream::new();
    for (position, field) in audited.iter().enumerate() {
        if !arguments.iter().any(|argument| argument.name == *field) {
            return Err(Error::new(field.span(), format!("the thunk has no argument `{field}`")));
        }
        if audited[..position].contains(field) {
            return Err(Error::new(field.span(), format!("`{field}` is listed twice")));
        }
        let name = field.unraw().to_string();
        statements.extend(quote!(evaluation.__audit(#thunk, #name, &self.#field);));
    }
    Ok(statements)
}
