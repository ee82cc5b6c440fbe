//! `#[derive(TableKey)]`: a struct becomes a key, encoded as the tuple of its fields. An enum is
//! encoded as the name of its variant, so that variants can be added and reordered.

use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Data, DataEnum, DeriveInput, Error, Ident, Member};

/// Expands the derive. An error says what is wrong, and points to its place in the source.
pub(crate) fn expand(input: TokenStream) -> syn::Result<TokenStream> {
    let input: DeriveInput = syn::parse2(input)?;
    let data = match &input.data {
        Data::Struct(data) => data,
        Data::Enum(data) => return of_enum(&input.ident, data),
        Data::Union(_) => return Err(Error::new(input.ident.span(), "a key must be a struct or an enum")),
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
    let names = members.iter().map(|member| quote!(#member).to_string());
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

            fn name_fields(out: &mut ::std::vec::Vec<&'static str>) {
                #(out.push(#names); <#types as ::plimsoll::table::TableKey>::name_fields(out);)*
            }

            const HAS_ENUMS: bool = #(<#types as ::plimsoll::table::TableKey>::HAS_ENUMS)||*;

            fn list_enums(all: &mut ::plimsoll::table::KeyEnums) {
                #(<#types as ::plimsoll::table::TableKey>::list_enums(all);)*
            }
        }

        #(#prefixes)*
    })
}

fn of_enum(name: &Ident, data: &DataEnum) -> syn::Result<TokenStream> {
    if let Some(variant) = data.variants.iter().find(|variant| !variant.fields.is_empty()) {
        return Err(Error::new(
            variant.fields.span(),
            "the variants of a key cannot have fields; use a struct of the enum and those fields",
        ));
    }
    let variants: Vec<_> = data.variants.iter().map(|variant| &variant.ident).collect();
    let texts: Vec<_> = variants.iter().map(|variant| variant.unraw().to_string()).collect();
    let mut sorted = texts.clone();
    sorted.sort_unstable();
    // They count as one field, so that an index is built again when a variant is renamed.
    let all = sorted.join("|");
    let shown = name.unraw().to_string();
    let text = quote!(<::std::string::String as ::plimsoll::table::TableKey>);
    Ok(quote! {
        impl ::plimsoll::table::TableKey for #name {
            type Borrowed<'a> = &'a Self;

            fn borrowed(&self) -> &Self {
                self
            }

            fn encode(key: &Self, out: &mut ::std::vec::Vec<u8>) {
                #text::encode(match *key { #(Self::#variants {} => #texts,)* }, out);
            }

            fn decode(bytes: &mut &[u8]) -> ::core::result::Result<Self, ::plimsoll::table::KeyError> {
                let name = #text::decode(bytes)?;
                match name.as_str() {
                    #(#texts => ::core::result::Result::Ok(Self::#variants {}),)*
                    _ => ::core::result::Result::Err(::plimsoll::table::KeyError::Variant { name }),
                }
            }

            fn describe(out: &mut ::std::vec::Vec<u8>) {
                #text::describe(out);
            }

            fn name_fields(out: &mut ::std::vec::Vec<&'static str>) {
                out.push(#all);
            }

            const HAS_ENUMS: bool = true;

            fn list_enums(all: &mut ::plimsoll::table::KeyEnums) {
                all.add(&::plimsoll::key::KeyEnum { name: #shown, variants: &[#(#texts),*] });
            }
        }
    })
}
