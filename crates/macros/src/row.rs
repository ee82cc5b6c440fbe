//! `#[derive(Row)]`: a struct becomes a row of a table, and holds its own key.

use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream};
use syn::punctuated::Punctuated;
use syn::{Data, DeriveInput, Error, Ident, LitInt, LitStr, Token, Type, parenthesized, token};

use crate::indexes::{Index, Indexes, type_of};

/// The arguments of `#[row(..)]`.
struct Place {
    table: LitStr,
    /// The fields that make the key.
    key: Vec<Ident>,
    /// Whether the fields are in parentheses: then the key is a tuple.
    is_tuple: bool,
    /// The calls that name the version and the earlier types of the row, in their order.
    older: Vec<TokenStream>,
    indexes: Vec<Index>,
    partition: Option<Ident>,
    history: Option<LitStr>,
}

impl Parse for Place {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let (mut table, mut key, mut older, mut indexes) = (None, None, Vec::new(), Vec::new());
        let mut partition = None;
        let mut history = None;
        while !input.is_empty() {
            let word: Ident = input.parse()?;
            if !["index", "unique", "total", "rule"].iter().any(|kind| word == kind) {
                input.parse::<Token![=]>()?;
            }
            match word.to_string().as_str() {
                "table" => table = Some(input.parse()?),
                "key" if input.peek(token::Paren) => {
                    let inside;
                    parenthesized!(inside in input);
                    let fields = Punctuated::<Ident, Token![,]>::parse_terminated(&inside)?;
                    key = Some((fields.into_iter().collect(), true));
                }
                "key" => key = Some((vec![input.parse()?], false)),
                "partition" => partition = Some(input.parse()?),
                "history" => history = Some(input.parse()?),
                "index" | "unique" | "total" | "rule" => indexes.push(Index::of_kind(word, input)?),
                "version" => older.push(input.parse().map(|version: LitInt| quote!(.version(#version)))?),
                "evolved_from" => older.push(input.parse().map(|old: Type| quote!(.evolved_from::<#old>()))?),
                "evolved_from_version" => {
                    let inside;
                    parenthesized!(inside in input);
                    let (old, _, version): (Type, Token![,], LitInt) =
                        (inside.parse()?, inside.parse()?, inside.parse()?);
                    older.push(quote!(.evolved_from_version::<#old>(#version)));
                }
                other => {
                    let message = format!(
                        "unknown row option `{other}`; expected `table = \"..\"`, `key = ..`, `partition = ..`, `index(..)`, \
                         `unique(..)`, `total(..)`, `rule(..)`, `history = \"90d\"`, `evolved_from = ..`, \
                         `version = N` or `evolved_from_version = (Old, N)`"
                    );
                    return Err(Error::new(word.span(), message));
                }
            }
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
        }
        let missing = || input.error("expected `#[row(table = \"..\", key = ..)]`");
        let (key, is_tuple) = key.ok_or_else(missing)?;
        Ok(Self {
            table: table.ok_or_else(missing)?,
            key,
            is_tuple,
            older,
            indexes,
            partition,
            history,
        })
    }
}

/// Expands the derive. An error says what is wrong, and points to its place in the source.
pub(crate) fn expand(input: TokenStream) -> syn::Result<TokenStream> {
    let input: DeriveInput = syn::parse2(input)?;
    let name = &input.ident;
    let attribute = input.attrs.iter().find(|attribute| attribute.path().is_ident("row"));
    let attribute = attribute.ok_or_else(|| {
        let message = "a row needs a table and a key, as in `#[row(table = \"orders\", key = number)]`";
        Error::new(name.span(), message)
    })?;
    let Place {
        table,
        key,
        is_tuple,
        older,
        indexes,
        partition,
        history,
    } = attribute.parse_args()?;
    let Data::Struct(data) = &input.data else {
        return Err(Error::new(
            name.span(),
            "a row must be a struct with its key as a field",
        ));
    };
    let types = key
        .iter()
        .map(|key| type_of(&input, data, key))
        .collect::<syn::Result<Vec<_>>>()?;
    if let Some(field) = partition.as_ref().filter(|field| key.first() != Some(*field)) {
        return Err(Error::new(
            field.span(),
            "a table is partitioned by the first field of its key",
        ));
    }
    let partition = partition
        .and(types.first())
        .map(|first| quote!(.partitioned_by::<#first>()));
    let history = history.map(|time| crate::history::keeping(&time, data)).transpose()?;
    let (kind, value) = match is_tuple {
        true => (
            quote!((#(#types,)*)),
            quote!((#(::plimsoll::table::TableKey::borrowed(&self.#key),)*)),
        ),
        false => (
            quote!(#(#types)*),
            quote!(#(::plimsoll::table::TableKey::borrowed(&self.#key))*),
        ),
    };
    let Indexes {
        tables,
        rules,
        declared,
        assertions,
    } = Indexes::of(&input, data, (&table, &kind), key.first(), indexes)?;
    let with_rule = (!rules.is_empty())
        .then(|| quote!(.with_own_rule(|row: &Self, entries| { #(#rules)* }, const { &[#(#declared),*] })));
    let tables = (!tables.is_empty()).then(|| quote!(impl #name { #(#tables)* }));
    let name_of = |field: &Ident| field.unraw().to_string();
    let key_names = key.iter().map(name_of);
    let field_names = data.fields.iter().filter_map(|field| field.ident.as_ref()).map(name_of);
    Ok(quote! {
        #tables
        #(#assertions)*

        impl ::plimsoll::table::Row for #name {
            type Key = #kind;

            const TABLE: ::plimsoll::table::Table<Self::Key, Self> = ::plimsoll::table::Table::new(#table)
                .keyed_by(&[#(#key_names),*], &[#(#field_names),*], |row: &Self, bytes| {
                    <Self::Key as ::plimsoll::table::TableKey>::encode(::plimsoll::table::Row::key(row), bytes);
                })
                #partition #history #(#older)*
                #with_rule;

            fn key(&self) -> <Self::Key as ::plimsoll::table::TableKey>::Borrowed<'_> {
                #value
            }
        }
    })
}
