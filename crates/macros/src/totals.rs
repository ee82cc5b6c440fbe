//! The totals of a derived row: `#[row(total(cents, by = month, ranked))]` on the struct.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream};
use syn::{Error, Ident, LitStr, Token, Type, Visibility, parenthesized, token};

/// What stands in the parentheses.
#[derive(Default)]
pub(crate) struct Total {
    /// `None` if it only counts.
    pub(crate) summed: Option<Ident>,
    pub(crate) by: Vec<Ident>,
    /// Whether those fields are in parentheses: then the key is a tuple.
    is_tuple: bool,
    is_ranked: bool,
}

/// The code of one total.
pub(crate) struct Expanded {
    pub(crate) constant: TokenStream,
    pub(crate) rule: TokenStream,
    /// The total and its ranks as indexes.
    pub(crate) indexes: Vec<TokenStream>,
}

impl Parse for Total {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let mut total = Self::default();
        let mut is_first = true;
        while !input.is_empty() {
            let word: Ident = input.parse()?;
            if word == "by" && input.parse::<Option<Token![=]>>()?.is_some() {
                total.is_tuple = input.peek(token::Paren);
                total.by = fields(input)?;
            } else if word == "ranked" {
                total.is_ranked = true;
            } else if is_first {
                total.summed = Some(word);
            } else {
                let message = "a total sums one field, as in `total(cents, by = (shop, month), ranked)`";
                return Err(Error::new(word.span(), message));
            }
            is_first = false;
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
        }
        Ok(total)
    }
}

/// One field, or several in parentheses.
fn fields(input: ParseStream<'_>) -> syn::Result<Vec<Ident>> {
    if !input.peek(token::Paren) {
        return Ok(vec![input.parse()?]);
    }
    let inside;
    parenthesized!(inside in input);
    Ok(inside.parse_terminated(Ident::parse, Token![,])?.into_iter().collect())
}

impl Total {
    /// `summed` and `by` are the types of those fields.
    pub(crate) fn expand(
        &self,
        table: &LitStr,
        visibility: &Visibility,
        summed: Option<&Type>,
        by: &[&Type],
        version: u32,
    ) -> Expanded {
        let name_of = |field: &Ident| field.unraw().to_string();
        let mut words = vec![self.summed.as_ref().map_or("count".to_owned(), name_of)];
        if !self.by.is_empty() {
            words.push("by".to_owned());
            words.extend(self.by.iter().map(name_of));
        }
        let constant = format_ident!("{}", words.join("_").to_uppercase());
        let name = format!("{}.{}", table.value(), words.join("-").replace('_', "-"));
        let fields = &self.by;
        let (key_type, key) = match self.is_tuple || fields.is_empty() {
            true => (
                quote!((#(#by,)*)),
                quote!((#(::plimsoll::table::TableKey::borrowed(&row.#fields),)*)),
            ),
            false => (
                quote!(#(#by)*),
                quote!(#(::plimsoll::table::TableKey::borrowed(&row.#fields))*),
            ),
        };
        let amount = self.summed.as_ref().map_or(quote!(1_u8), |field| quote!(row.#field));
        let summed = summed.map_or(quote!(::core::primitive::u8), |summed| quote!(#summed));
        let mut indexes = vec![quote!(Self::#constant.index(#version))];
        let mut ranked = None;
        if self.is_ranked {
            let ranks = format!("{name}.ranked");
            ranked = Some(quote!(.ranked(#ranks)));
            indexes.push(quote!(Self::#constant.index_of_ranks(#version)));
        }
        let doc = format!("The total `{name}`.");
        Expanded {
            constant: quote! {
                #[doc = #doc]
                #visibility const #constant:
                    ::plimsoll::table::Totals<#key_type, <#summed as ::plimsoll::table::Summand>::Sum> =
                    ::plimsoll::table::Totals::new(#table, #name) #ranked;
            },
            rule: quote!(entries.total(Self::#constant, #key, #amount);),
            indexes,
        }
    }
}
