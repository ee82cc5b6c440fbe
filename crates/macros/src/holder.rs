//! Writes the struct that holds the arguments of a function, with its serde code.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ext::IdentExt;
use syn::{Ident, Visibility};

use crate::arguments::Argument;

pub(crate) fn define(vis: &Visibility, kind: &Ident, arguments: &[Argument]) -> TokenStream {
    let fields = arguments.iter().map(|argument| argument.field(vis));
    let deserialize = deserialize(kind, arguments);
    quote! {
        #[derive(Clone, Debug, ::plimsoll::macros::Serialize)]
        #[serde(crate = "::plimsoll::macros::serde")]
        #[allow(missing_docs)]
        #vis struct #kind {
            #(#fields,)*
        }

        #deserialize
    }
}

/// The constant with which a thunk that takes lists is read back. By position a struct is a tuple.
pub(crate) fn reads_back(arguments: &[Argument]) -> Option<TokenStream> {
    /// Serde reads no longer tuple.
    const ARGUMENTS_MAX: usize = 16;
    if arguments.len() > ARGUMENTS_MAX || arguments.iter().all(|argument| argument.element().is_none()) {
        return None;
    }
    let types = arguments.iter().map(|argument| {
        let kept = &argument.kept;
        match argument.element() {
            Some(element) => quote!(::plimsoll::macros::EachOf<#kept, #element>),
            None => quote!(#kept),
        }
    });
    Some(quote! {
        const __READS_BACK: ::core::option::Option<fn(&::plimsoll::key::Value) -> ::core::primitive::bool> =
            ::core::option::Option::Some(::plimsoll::macros::reads_as::<(#(#types,)*)>);
    })
}

/// A `Deserialize` that reads like the derived one, and takes far less time to compile.
fn deserialize(kind: &Ident, arguments: &[Argument]) -> TokenStream {
    let fields = Vec::from_iter(arguments.iter().map(|argument| &argument.name));
    let types = arguments.iter().map(|argument| &argument.kept);
    let names = fields.iter().map(|field| field.unraw().to_string());
    let positions = 0..fields.len();
    let slots = Vec::from_iter(positions.clone().map(|position| format_ident!("__field{position}")));
    let name = kind.unraw().to_string();
    let expected = format!("struct {name}");
    let expected_length = match fields.len() {
        1 => format!("{expected} with 1 element"),
        count => format!("{expected} with {count} elements"),
    };
    // The program may have given any plain name another meaning.
    quote! {
        const _: () = {
            use ::plimsoll::macros::serde::de as __de;
            const __NAMES: &[&::core::primitive::str] = &[#(#names),*];

            struct __Visitor;

            impl<'de> __de::Visitor<'de> for __Visitor {
                type Value = #kind;

                fn expecting(&self, __formatter: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    __formatter.write_str(#expected)
                }

                #[inline]
                fn visit_seq<__A: __de::SeqAccess<'de>>(self, mut __sequence: __A)
                    -> ::core::result::Result<#kind, __A::Error>
                {
                    ::core::result::Result::Ok(#kind {#(
                        #fields: match ::plimsoll::macros::element(&mut __sequence, #positions, #expected_length) {
                            ::core::result::Result::Ok(__value) => __value,
                            ::core::result::Result::Err(__error) => return ::core::result::Result::Err(__error),
                        },
                    )*})
                }

                fn visit_map<__A: __de::MapAccess<'de>>(self, __map: __A) -> ::core::result::Result<#kind, __A::Error> {
                    let mut __slots = (#(::core::option::Option::<#types>::None,)*);
                    let (#(#slots,)*) = &mut __slots;
                    match (::plimsoll::macros::read_fields(__map, __NAMES, &mut [#(#slots),*]), __slots) {
                        (::core::result::Result::Ok(()), (#(::core::option::Option::Some(#slots),)*)) => {
                            ::core::result::Result::Ok(#kind { #(#fields: #slots),* })
                        }
                        (::core::result::Result::Err(__error), _) => ::core::result::Result::Err(__error),
                        _ => ::core::unreachable!(),
                    }
                }
            }

            impl<'de> __de::Deserialize<'de> for #kind {
                #[inline]
                fn deserialize<__D: __de::Deserializer<'de>>(__from: __D) -> ::core::result::Result<Self, __D::Error> {
                    __from.deserialize_struct(#name, __NAMES, __Visitor)
                }
            }
        };
    }
}
