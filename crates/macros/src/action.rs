//! Expands `#[action]`: it writes a type with the arguments, its `Action`, and a function that makes
//! a value of the type.

use heck::ToUpperCamelCase;
use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::meta::ParseNestedMeta;
use syn::parse::Parser;
use syn::spanned::Spanned;
use syn::{Error, FnArg, GenericArgument, Ident, ItemFn, LitInt, LitStr, Path, PathArguments, Signature, Type};

use crate::arguments::Argument;
use crate::thunk::output_of;

/// `limits::ACTION_NAME_BYTES_MAX`, which this crate cannot name.
const NAME_BYTES_MAX: usize = 48;

#[derive(Default)]
struct Options {
    name: Option<LitStr>,
    attempts: Option<u32>,
    timeout_ms: Option<u64>,
    backoff_ms: Option<u64>,
    then: Option<Path>,
}

impl Options {
    fn add(&mut self, option: &ParseNestedMeta<'_>) -> syn::Result<()> {
        let name = option.path.require_ident()?.to_string();
        let is_repeated = match name.as_str() {
            "name" => self.name.replace(option.value()?.parse()?).is_some(),
            "attempts" => self.attempts.replace(attempts(&option.value()?.parse()?)?).is_some(),
            "timeout" => self.timeout_ms.replace(millis(&option.value()?.parse()?)?).is_some(),
            "backoff" => self.backoff_ms.replace(millis(&option.value()?.parse()?)?).is_some(),
            "then" => self.then.replace(option.value()?.parse()?).is_some(),
            _ => {
                let known = "`name`, `attempts`, `timeout`, `backoff` and `then`";
                return Err(option.error(format!("unknown action option `{name}`; there are {known}")));
            }
        };
        match is_repeated {
            true => Err(Error::new(option.path.span(), format!("`{name}` is given twice"))),
            false => Ok(()),
        }
    }
}

fn attempts(count: &LitInt) -> syn::Result<u32> {
    match count.base10_parse()? {
        0 => Err(Error::new(count.span(), "an action needs at least one attempt")),
        count => Ok(count),
    }
}

fn millis(literal: &LitStr) -> syn::Result<u64> {
    let text = literal.value();
    let in_unit = |(unit, ms): (&str, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(ms);
    let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];
    let message = "expected a whole number above 0 and one of the units ms, s, m and h, as in \"30s\"";
    let found = units.into_iter().find_map(in_unit).filter(|ms| *ms > 0);
    found.ok_or_else(|| Error::new(literal.span(), message))
}

pub(crate) fn expand(attribute: TokenStream, item: TokenStream) -> syn::Result<TokenStream> {
    let mut options = Options::default();
    syn::meta::parser(|option| options.add(&option)).parse2(attribute)?;
    let ItemFn {
        attrs,
        vis,
        modifiers,
        sig,
        block,
    } = syn::parse2(item)?;
    modifiers.require_empty()?;
    let (function, kind) = (&sig.ident, type_of(&sig.ident));
    let name = options
        .name
        .unwrap_or_else(|| LitStr::new(&function.to_string(), function.span()));
    check(&sig, &name)?;
    let first = "the first argument must be `run: Run<'_, State>`, with the type of the worker's state";
    let state = state_of(&sig).ok_or_else(|| Error::new(sig.paren_token.span.join(), first))?;
    let returns = "an action must return `Result<T, ActionError>`";
    let output = output_of(&sig).map_err(|error| Error::new(error.span(), returns))?;
    let arguments = sig.inputs.iter().skip(1).map(Argument::new);
    let arguments = arguments.collect::<syn::Result<Vec<_>>>()?;
    let handed = arguments.iter().map(Argument::handed);
    let (parameters, values): (Vec<_>, Vec<_>) = arguments.iter().map(Argument::made).unzip();
    let (docs, others): (Vec<_>, Vec<_>) = attrs.iter().partition(|attribute| attribute.path().is_ident("doc"));
    let (then_type, then) = match options.then {
        Some(then) => {
            let mut kind = then.clone();
            let last = kind.segments.last_mut().expect("a path has a segment");
            last.ident = type_of(&last.ident);
            (quote!(#kind), quote!(Some(#then)))
        }
        None => (quote!(::plimsoll::thunk::Refuse), quote!(None)),
    };
    let attempts = options.attempts.into_iter();
    let (timeout, backoff) = (options.timeout_ms.into_iter(), options.backoff_ms.into_iter());
    let thunk = format!("plimsoll.action.{}", name.value());
    let holder = crate::holder::define(&vis, &kind, &arguments);
    let made = format!("The action [`{kind}`] with these arguments.");
    let statements = &block.stmts;
    Ok(quote! {
        #(#docs)*
        #holder

        impl ::plimsoll::action::Action for #kind {
            const NAME: &'static str = #name;
            const THUNK: &'static str = #thunk;
            #(const ATTEMPTS: u32 = #attempts;)*
            #(const TIMEOUT: ::core::time::Duration = ::core::time::Duration::from_millis(#timeout);)*
            #(const BACKOFF: ::core::time::Duration = ::core::time::Duration::from_millis(#backoff);)*
            const THEN: ::core::option::Option<
                fn(Self, ::core::result::Result<Self::Output, ::plimsoll::action::Failed>) -> Self::Then,
            > = ::core::option::Option::#then;
            type State = #state;
            type Output = #output;
            type Then = #then_type;

            #[allow(clippy::clone_on_copy)]
            async fn run(self, this_attempt: ::plimsoll::action::Run<'_, Self::State>)
                -> ::core::result::Result<Self::Output, ::plimsoll::action::ActionError>
            {
                #(#others)*
                #sig {
                    #(#statements)*
                }
                #function(this_attempt, #(#handed),*).await.map_err(::core::convert::Into::into)
            }
        }

        #[doc = #made]
        #[must_use = "an action does nothing until it is enqueued"]
        #[allow(dead_code, clippy::too_many_arguments)]
        #vis fn #function(#(#parameters),*) -> #kind {
            #kind { #(#values),* }
        }
    })
}

fn type_of(function: &Ident) -> Ident {
    format_ident!("{}", function.to_string().to_upper_camel_case(), span = function.span())
}

fn check(signature: &Signature, name: &LitStr) -> syn::Result<()> {
    let text = name.value();
    if signature.asyncness.is_none() {
        Err(Error::new(signature.fn_token.span(), "an action must be an `async fn`"))
    } else if !signature.generics.params.is_empty() {
        let message = "an action cannot be generic, because it is stored under one name";
        Err(Error::new(signature.generics.span(), message))
    } else if !(1..=NAME_BYTES_MAX).contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        let message = format!("the name of an action has 1 to {NAME_BYTES_MAX} bytes of visible ASCII");
        Err(Error::new(name.span(), message))
    } else {
        Ok(())
    }
}

/// The `S` of a first argument `Run<'_, S>`.
fn state_of(signature: &Signature) -> Option<&Type> {
    if let FnArg::Typed(first) = signature.inputs.first()?
        && let Type::Path(run) = &*first.ty
        && let PathArguments::AngleBracketed(within) = &run.path.segments.last()?.arguments
        && let GenericArgument::Type(state) = within.args.last()?
    {
        return Some(state);
    }
    None
}
