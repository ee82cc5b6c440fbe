//! Expands the attribute: it writes a type with the arguments, its `Thunk`, and a function that
//! makes a value of the type.

use heck::ToUpperCamelCase;
use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::parse::Parser;
use syn::spanned::Spanned;
use syn::{Error, GenericArgument, Ident, ItemFn, LitInt, LitStr, PathArguments, ReturnType, Signature, Type};

use crate::arguments::Argument;
use crate::keys::{Declared, How, Touched, What};

/// Expands the attribute. An error says what is wrong, and points to its place in the source.
pub(crate) fn expand(attribute: TokenStream, item: TokenStream) -> syn::Result<TokenStream> {
    expand_as(false, syn::parse2(attribute)?, item)
}

/// The same for `#[query]`.
pub(crate) fn expand_query(attribute: TokenStream, item: TokenStream) -> syn::Result<TokenStream> {
    expand_as(true, Declared::of_query.parse2(attribute)?, item)
}

fn expand_as(
    is_query: bool,
    Declared {
        name,
        version,
        touched,
        partitions,
        is_internal,
        audited,
        cost_mib,
    }: Declared,
    item: TokenStream,
) -> syn::Result<TokenStream> {
    let function: ItemFn = syn::parse2(item)?;
    check(&function.sig)?;
    let ItemFn {
        attrs,
        vis,
        modifiers,
        sig,
        block,
    } = function;
    modifiers.require_empty()?;
    let mut inputs = sig.inputs.iter();
    let evaluation = inputs.next().ok_or_else(|| {
        Error::new(
            sig.paren_token.span.join(),
            "the first argument must be `tx: &mut Evaluation<'_>`",
        )
    })?;
    let arguments = inputs.map(Argument::new).collect::<syn::Result<Vec<_>>>()?;
    let (function, output, returned) = (&sig.ident, output_of(&sig)?, &sig.output);
    let kind = format_ident!("{}", function.to_string().to_upper_camel_case(), span = function.span());
    let name = name.unwrap_or_else(|| LitStr::new(&function.to_string(), function.span()));
    let version = version.unwrap_or_else(|| LitInt::new("1", Span::call_site()));
    let auditing = crate::history::auditing(&audited, &name, &arguments)?;
    let bindings: Vec<_> = arguments.iter().map(Argument::binding).collect();
    let taken = sig.inputs.iter().skip(1);
    let handed = arguments.iter().map(Argument::handed);
    let (parameters, values): (Vec<_>, Vec<_>) = arguments.iter().map(Argument::made).unzip();
    let finds_keys = touched.is_empty() || !partitions.is_empty();
    let partitions = (!partitions.is_empty()).then(|| named_partitions(&partitions, &bindings));
    let footprint: Vec<_> = touched.iter().map(declaration).collect();
    let all_inputs = &sig.inputs;
    let hash = crate::hash::of_source(quote!(#(#footprint)* (#all_inputs) #returned #block));
    let named = touched.iter().filter_map(local);
    let (docs, others): (Vec<_>, Vec<_>) = attrs
        .into_iter()
        .partition(|attribute| attribute.path().is_ident("doc"));
    // The body's own braces would be a needless block inside the function that is written here.
    let statements = &block.stmts;
    let (role, method, word) = if is_query {
        (quote!(QueryFn), quote!(run), "query")
    } else {
        (quote!(Thunk), quote!(evaluate), "transaction")
    };
    let internal = is_internal.then(|| quote! { const __IS_INTERNAL: bool = true; });
    let reads_back = crate::holder::reads_back(&arguments);
    let of_thunk = (!is_query).then(|| {
        quote! {
            const VERSION: u32 = #version;
            const FINDS_KEYS: bool = #finds_keys;
            const BODY_HASH: ::core::option::Option<u64> = ::core::option::Option::Some(#hash);
            #internal
            #reads_back

            #[allow(unused_variables, clippy::clone_on_copy)]
            fn footprint(&self) -> ::plimsoll::transaction::Footprint {
                #(#bindings)*
                ::plimsoll::transaction::Footprint::new() #(#footprint)*
            }

            #partitions
        }
    });
    let cost_max = cost_mib.map(|mib| {
        let bytes = u64::from(mib.get()) << 20;
        quote! { const __COST_MAX: ::core::primitive::u64 = #bytes; }
    });
    let refusal_type = refusal_type(returned);
    let holder = crate::holder::define(&vis, &kind, &arguments);
    let made = format!("The {word} [`{kind}`] with these arguments.");
    let unused = if is_query {
        "a query does nothing until it is passed to the database"
    } else {
        "a thunk does nothing until it is submitted, scheduled or passed to `tx.call`"
    };
    Ok(quote! {
        #(#docs)*
        #holder

        impl ::plimsoll::thunk::#role for #kind {
            const NAME: &'static str = #name;
            type Output = #output;
            #of_thunk
            #cost_max
            #refusal_type

            #[allow(clippy::clone_on_copy)]
            fn #method(&self, evaluation: &mut ::plimsoll::thunk::Evaluation<'_>)
                -> ::core::result::Result<Self::Output, ::plimsoll::transaction::Abort>
            {
                #(#others)*
                fn #function(#evaluation, #(#taken),*) #returned {
                    #(#named)*
                    #(#statements)*
                }
                #auditing
                #function(evaluation, #(#handed),*).map_err(|error| {
                    #[allow(unused_imports)]
                    use ::plimsoll::macros::Declines as _;
                    ::plimsoll::macros::Failed(error).into_abort()
                })
            }
        }

        #[doc = #made]
        #[must_use = #unused]
        #[allow(dead_code, clippy::too_many_arguments)]
        #vis fn #function(#(#parameters),*) -> #kind {
            #kind { #(#values),* }
        }
    })
}

/// The method that names the function's error type, unless that is an `impl Trait`.
fn refusal_type(returned: &ReturnType) -> Option<TokenStream> {
    let ReturnType::Type(_, result) = returned else {
        return None;
    };
    let text = quote!(#result).to_string();
    let mut words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    words.all(|word| word != "impl").then(|| {
        quote! {
            fn __refusal_type() -> ::core::option::Option<::plimsoll::macros::Probed> {
                #[allow(unused_imports)]
                use ::plimsoll::macros::Refuses as _;
                ::plimsoll::macros::Returns::<#result>(::core::marker::PhantomData).refusal_type()
            }
        }
    })
}

/// Refuses functions that cannot be thunks.
fn check(signature: &Signature) -> syn::Result<()> {
    let wrong = |span: Span, message: &str| Err(Error::new(span, message));
    if let Some(asyncness) = &signature.asyncness {
        return wrong(
            asyncness.span(),
            "a thunk cannot be `async`: every replica evaluates it independently and must get the same result",
        );
    }
    if !signature.generics.params.is_empty() {
        return wrong(
            signature.generics.span(),
            "a thunk cannot be generic, because replicas identify it by one name",
        );
    }
    Ok(())
}

/// The type within the `Result` that a function returns.
pub(crate) fn output_of(signature: &Signature) -> syn::Result<&Type> {
    let wrong = |span: Span| {
        Error::new(
            span,
            "a thunk must return `Result<T, Abort>`, or a `Result` with an error of your own",
        )
    };
    let ReturnType::Type(_, returned) = &signature.output else {
        return Err(wrong(signature.ident.span()));
    };
    let Type::Path(path) = &**returned else {
        return Err(wrong(returned.span()));
    };
    let last = path
        .path
        .segments
        .last()
        .filter(|last| last.ident.to_string().ends_with("Result"));
    let Some(PathArguments::AngleBracketed(within)) = last.map(|last| &last.arguments) else {
        return Err(wrong(returned.span()));
    };
    match within.args.first() {
        Some(GenericArgument::Type(output)) => Ok(output),
        _ => Err(wrong(returned.span())),
    }
}

fn named_partitions(partitions: &[What], bindings: &[TokenStream]) -> TokenStream {
    let named = Ident::new("named", Span::mixed_site());
    let additions = partitions.iter().map(|what| match what {
        What::One(tenant) => quote!(#named = #named.with(&(#tenant).to_owned());),
        What::All(tenants) => quote!(for tenant in #tenants { #named = #named.with(&tenant.to_owned()); }),
    });
    quote! {
        #[allow(unused_variables, clippy::all)]
        fn named_partitions(&self) -> ::plimsoll::thunk::Partitions {
            #(#bindings)*
            let mut #named = ::plimsoll::thunk::Partitions::default();
            #(#additions)*
            #named
        }
    }
}

/// The call that adds the key or the range to a footprint.
fn declaration(Touched { how, what, .. }: &Touched) -> TokenStream {
    match (how, what) {
        (How::Reads, What::One(key)) => quote!(.read(#key)),
        (How::Reads, What::All(keys)) => quote!(.read_all(#keys)),
        (How::Writes, What::One(key)) => quote!(.write(#key)),
        (How::Writes, What::All(keys)) => quote!(.write_all(#keys)),
        (How::Scans, What::One(range)) => quote!(.scan(::core::convert::Into::into(#range))),
        (How::Scans, What::All(ranges)) => quote!(.scan_all(#ranges)),
    }
}

/// The `let` statement that gives the body a declared key or range under its name, if it has one.
fn local(Touched { how, name, what }: &Touched) -> Option<TokenStream> {
    let name: &Ident = name.as_ref()?;
    Some(match (how, what) {
        (How::Scans, What::One(range)) => {
            quote!(let #name: ::plimsoll::key::KeyRange = ::core::convert::Into::into(#range);)
        }
        (_, What::One(key)) => quote!(let #name: ::plimsoll::key::Key = ::core::convert::Into::into(#key);),
        (_, What::All(all)) => quote!(let #name = #all;),
    })
}
