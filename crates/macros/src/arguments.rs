//! The arguments of a function, as fields of the type that holds them.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Attribute, Error, FnArg, GenericArgument, Ident, Pat, PatType, PathArguments, Type};

/// One argument of the function.
pub(crate) struct Argument {
    pub(crate) name: Ident,
    /// The type that the function takes.
    taken: Type,
    /// The type of the field that holds it.
    pub(crate) kept: Type,
    attributes: Vec<Attribute>,
}

impl Argument {
    /// Reads an argument of the function. Fails if a field cannot hold it.
    pub(crate) fn new(argument: &FnArg) -> syn::Result<Self> {
        let PatType { pat, ty, attrs, .. } = match argument {
            FnArg::Typed(typed) => typed,
            FnArg::Receiver(receiver) => {
                return Err(Error::new(
                    receiver.span(),
                    "a thunk must be a free function, without `self`",
                ));
            }
        };
        let Pat::Ident(name) = &**pat else {
            return Err(Error::new(
                pat.span(),
                "this argument needs a plain name, because it becomes a field",
            ));
        };
        Ok(Self {
            name: name.ident.clone(),
            taken: (**ty).clone(),
            kept: kept(ty)?,
            attributes: attrs.clone(),
        })
    }

    /// The type of the elements, if the field seems to be a `Vec`.
    pub(crate) fn element(&self) -> Option<&Type> {
        if let Type::Path(path) = &self.kept
            && let Some(list) = path.path.segments.last().filter(|last| last.ident == "Vec")
            && let PathArguments::AngleBracketed(within) = &list.arguments
            && let GenericArgument::Type(element) = within.args.first()?
        {
            return Some(element);
        }
        None
    }

    /// The field that holds the argument.
    pub(crate) fn field(&self, visibility: &syn::Visibility) -> TokenStream {
        let Self {
            name, kept, attributes, ..
        } = self;
        quote!(#(#attributes)* #visibility #name: #kept)
    }

    /// The expression that the function gets, from a reference to the type with the fields.
    pub(crate) fn handed(&self) -> TokenStream {
        let name = &self.name;
        match &self.taken {
            Type::Reference(_) => quote!(&self.#name),
            taken if optional_reference(taken).is_some() => {
                quote!(::core::option::Option::map(self.#name.as_ref(), ::core::borrow::Borrow::borrow))
            }
            _ => quote!(::core::clone::Clone::clone(&self.#name)),
        }
    }

    /// The `let` statement that gives the body the argument with the type that the function takes.
    pub(crate) fn binding(&self) -> TokenStream {
        let (name, taken, handed) = (&self.name, &self.taken, self.handed());
        quote!(let #name: #taken = #handed;)
    }

    /// The parameter of the function that makes the type, and the value of the field. The caller
    /// may give text and lists in any form that converts into the field's type.
    pub(crate) fn made(&self) -> (TokenStream, TokenStream) {
        const CONVERTED: [&str; 4] = ["String", "Vec", "Key", "Value"];
        let (name, kept) = (&self.name, &self.kept);
        match kept {
            // `impl Into` would leave the type of a plain `None` open.
            _ if optional_reference(&self.taken).is_some() => {
                let taken = &self.taken;
                (
                    quote!(#name: #taken),
                    quote!(#name: #name.map(::std::borrow::ToOwned::to_owned)),
                )
            }
            Type::Path(path)
                if path
                    .path
                    .segments
                    .last()
                    .is_some_and(|last| CONVERTED.iter().any(|it| last.ident == it)) =>
            {
                (
                    quote!(#name: impl ::core::convert::Into<#kept>),
                    quote!(#name: ::core::convert::Into::into(#name)),
                )
            }
            _ => (quote!(#name: #kept), quote!(#name)),
        }
    }
}

/// The `&T` of an `Option<&T>`.
fn optional_reference(taken: &Type) -> Option<&Type> {
    if let Type::Path(path) = taken
        && let Some(option) = path.path.segments.last().filter(|last| last.ident == "Option")
        && let PathArguments::AngleBracketed(within) = &option.arguments
        && let GenericArgument::Type(inside @ Type::Reference(_)) = within.args.first()?
    {
        return Some(inside);
    }
    None
}

/// The type of the field for an argument of this type.
fn kept(taken: &Type) -> syn::Result<Type> {
    if let Some(inside) = optional_reference(taken) {
        let inside = kept(inside)?;
        return syn::parse2(quote!(::core::option::Option<#inside>));
    }
    let Type::Reference(reference) = taken else {
        return Ok(taken.clone());
    };
    if reference.mutability.is_some() {
        let message = "a thunk's arguments cannot be `&mut`, because they are serialized; take it by value or by `&`";
        return Err(Error::new(reference.span(), message));
    }
    let (inside, span) = (&*reference.elem, reference.span());
    let kept = match inside {
        Type::Path(path) if path.path.is_ident("str") => quote_spanned!(span=> ::std::string::String),
        Type::Slice(slice) => {
            let entry = &slice.elem;
            quote_spanned!(span=> ::std::vec::Vec<#entry>)
        }
        other => quote!(#other),
    };
    syn::parse2(kept)
}
