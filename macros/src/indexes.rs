//! The indexes of a derived row: `#[row(index)]`, `#[row(unique)]` and `#[row(expires)]` on its fields.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ext::IdentExt;
use syn::{DataStruct, DeriveInput, Error, Ident, LitInt, LitStr, Token};

/// What the fields of a row declare.
#[derive(Default)]
pub(crate) struct Indexes {
    /// A constant for the table of each index.
    pub(crate) tables: Vec<TokenStream>,
    /// The statement that adds each entry of `row` to `entries`.
    pub(crate) rules: Vec<TokenStream>,
    pub(crate) declared: Vec<TokenStream>,
}

impl Indexes {
    /// `key` is the type of the row's key.
    pub(crate) fn of(input: &DeriveInput, data: &DataStruct, table: &LitStr, key: &TokenStream) -> syn::Result<Self> {
        let (mut indexes, visibility) = (Self::default(), &input.vis);
        for field in &data.fields {
            for attribute in field.attrs.iter().filter(|attribute| attribute.path().is_ident("row")) {
                let (kind, version, is_retired) = attribute.parse_args_with(options)?;
                let name = field
                    .ident
                    .as_ref()
                    .ok_or_else(|| Error::new(kind.span(), "an indexed field needs a name"))?;
                let (of_field, plain) = (&field.ty, name.unraw().to_string());
                let constant = format_ident!("BY_{}", plain.to_uppercase());
                let index = format!("{}.by-{}", table.value(), plain.replace('_', "-"));
                let value = quote!(::plimsoll::table::TableKey::borrowed(&row.#name));
                let own = quote!(::plimsoll::table::Row::key(row));
                let (entry, rule) = match kind.to_string().as_str() {
                    "index" => (
                        quote!((#of_field, #key)),
                        quote!(entries.add(Self::#constant, (#value, #own));),
                    ),
                    "unique" => (quote!(#of_field), quote!(entries.unique(Self::#constant, #value, &());)),
                    "expires" => (
                        quote!((#of_field, #key)),
                        quote!(entries.ends(Self::#constant, row.#name, #own);),
                    ),
                    other => {
                        let message =
                            format!("unknown field option `{other}`; expected `index`, `unique` or `expires`");
                        return Err(Error::new(kind.span(), message));
                    }
                };
                let doc = format!("The index of the rows by `{plain}`.");
                indexes.tables.push(quote! {
                    #[doc = #doc]
                    #visibility const #constant: ::plimsoll::table::Table<#entry, ()> = ::plimsoll::table::Table::new(#index);
                });
                indexes.rules.push(rule);
                // The kind is part of the version, so that the index is built again when that changes.
                let version = 4 * version + u32::from(kind == "unique") + 2 * u32::from(kind == "expires");
                let retired = is_retired.then(|| quote!(.retired()));
                indexes.declared.push(quote!(Self::#constant.index(#version) #retired));
            }
        }
        Ok(indexes)
    }
}

/// Parses `KIND`, followed by any of `, version = N` and `, retired`.
fn options(input: syn::parse::ParseStream<'_>) -> syn::Result<(Ident, u32, bool)> {
    let (kind, mut version, mut is_retired) = (input.parse()?, 0_u16, false);
    while input.parse::<Option<Token![,]>>()?.is_some() && !input.is_empty() {
        match input.parse::<Ident>()? {
            word if word == "retired" => is_retired = true,
            word if word == "version" => {
                version = input
                    .parse::<Token![=]>()
                    .and_then(|_| input.parse::<LitInt>()?.base10_parse())?
            }
            word => return Err(Error::new(word.span(), "expected `version = N` or `retired`")),
        }
    }
    Ok((kind, version.into(), is_retired))
}
