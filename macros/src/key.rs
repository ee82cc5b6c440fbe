//! `#[derive(TableKey)]`: a struct becomes a key, encoded as the tuple of its fields.

use proc_macro2::TokenStream;
use quote::quote;
use syn::spanned::Spanned;
use syn::{Data, DeriveInput, Error, Member};

/// Expands the derive. An error says what is wrong, and points to its place in the source.
pub(crate) fn expand(input: TokenStream) -> syn::Result<TokenStream> {
    let input: DeriveInput = syn::parse2(input)?;
    let Data::Struct(data) = &input.data else {
        let message = "a key must be a struct, because an enum's order would change with its variants";
        return Err(Error::new(input.ident.span(), message));
    };
    if !input.generics.params.is_empty() {
        let message = "a key cannot have generic parameters, because its encoding must never change";
        return Err(Error::new(input.generics.span(), message));
    }
    if data.fields.is_empty() {
        return Err(Error::new(
            input.ident.span(),
            "a key needs at least one field; use `()` for a table with one row",
        ));
    }
    let name = &input.ident;
    let members: Vec<Member> = data.fields.members().collect();
    let types: Vec<_> = data.fields.iter().map(|field| &field.ty).collect();
    let prefixes = (1..types.len()).map(|count| {
        let leading = &types[..count];
        let places = (0..count).map(syn::Index::from);
        quote! {
            impl ::plimsoll::table::PrefixOf<#name> for (#(<#leading as ::plimsoll::table::TableKey>::Borrowed<'_>,)*) {
                fn encode_prefix(self, out: &mut ::std::vec::Vec<u8>) {
                    #(<#leading as ::plimsoll::table::TableKey>::encode(self.#places, out);)*
                }
            }
        }
    });
    Ok(quote! {
        impl ::plimsoll::table::TableKey for #name {
            type Borrowed<'a> = &'a Self;

            fn borrowed(&self) -> &Self {
                self
            }

            fn encode(key: &Self, out: &mut ::std::vec::Vec<u8>) {
                #(<#types as ::plimsoll::table::TableKey>::encode(
                    ::plimsoll::table::TableKey::borrowed(&key.#members),
                    out,
                );)*
            }

            fn decode(bytes: &mut &[u8]) -> ::core::result::Result<Self, ::plimsoll::table::KeyError> {
                // The fields are decoded in the order in which they are written, which is their order
                // in the bytes.
                ::core::result::Result::Ok(Self { #(#members: ::plimsoll::table::TableKey::decode(bytes)?,)* })
            }

            fn describe(out: &mut ::std::vec::Vec<u8>) {
                #(<#types as ::plimsoll::table::TableKey>::describe(out);)*
            }
        }

        #(#prefixes)*
    })
}
