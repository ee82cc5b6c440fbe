//! Parses the arguments of the attribute: the name, the version, the keys and who may call it.

use std::num::NonZeroU32;

use syn::parse::{Parse, ParseStream};
use syn::punctuated::Punctuated;
use syn::{Error, Expr, ExprRange, Ident, LitInt, LitStr, Token, parenthesized};

/// The parsed attribute.
#[derive(Default)]
pub(crate) struct Declared {
    pub(crate) name: Option<LitStr>,
    pub(crate) version: Option<LitInt>,
    /// The keys and ranges that the thunk may touch, in the order in which they are written.
    pub(crate) touched: Vec<Touched>,
    pub(crate) partitions: Vec<What>,
    pub(crate) is_internal: bool,
    /// The arguments that the history of rows keeps.
    pub(crate) audited: Vec<Ident>,
    /// The cost limit of a query.
    pub(crate) cost_mib: Option<NonZeroU32>,
}

impl Declared {
    /// Parses the options of a query.
    pub(crate) fn of_query(input: ParseStream<'_>) -> syn::Result<Self> {
        let mut declared = Self::default();
        while !input.is_empty() {
            let word: Ident = input.parse()?;
            if word == "name" {
                declared.name = Some(value(input)?);
            } else if word == "cost_mib" {
                declared.cost_mib = Some(value::<LitInt>(input)?.base10_parse()?);
            } else {
                let message = format!("unknown query option `{word}`; expected `name = \"..\"` or `cost_mib = 8192`");
                return Err(Error::new(word.span(), message));
            }
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
        }
        Ok(declared)
    }
}

/// A key or a range, or several of them.
pub(crate) struct Touched {
    pub(crate) how: How,
    /// The name under which the body of the function can use it.
    pub(crate) name: Option<Ident>,
    pub(crate) what: What,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum How {
    Reads,
    Writes,
    Scans,
}

pub(crate) enum What {
    One(Expr),
    /// An expression after two dots: everything that the iterator returns.
    All(Expr),
}

impl Parse for Declared {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let mut declared = Self::default();
        while !input.is_empty() {
            let word: Ident = input.parse()?;
            match word.to_string().as_str() {
                "name" => declared.name = Some(value(input)?),
                "version" => declared.version = Some(value(input)?),
                "internal" => declared.is_internal = true,
                "audit" => {
                    let inside;
                    parenthesized!(inside in input);
                    declared
                        .audited
                        .extend(inside.parse_terminated(Ident::parse, Token![,])?);
                }
                "reads" => declared.touched.extend(touched(input, How::Reads)?),
                "writes" => declared.touched.extend(touched(input, How::Writes)?),
                "scans" => declared.touched.extend(touched(input, How::Scans)?),
                "partitions" => declared
                    .partitions
                    .extend(touched(input, How::Writes)?.map(|one| one.what)),
                other => {
                    let message = format!(
                        "unknown thunk option `{other}`; expected `name = \"..\"`, `version = 1`, `reads(..)`, \
                         `writes(..)`, `scans(..)`, `partitions(..)`, `audit(..)` or `internal`"
                    );
                    return Err(Error::new(word.span(), message));
                }
            }
            if !input.is_empty() {
                input.parse::<Token![,]>()?;
            }
        }
        Ok(declared)
    }
}

fn value<T: Parse>(input: ParseStream<'_>) -> syn::Result<T> {
    input.parse::<Token![=]>()?;
    input.parse()
}

fn touched(input: ParseStream<'_>, how: How) -> syn::Result<impl Iterator<Item = Touched>> {
    let inside;
    parenthesized!(inside in input);
    let listed = Punctuated::<Listed, Token![,]>::parse_terminated(&inside)?;
    Ok(listed
        .into_iter()
        .map(move |Listed { name, what }| Touched { how, name, what }))
}

/// One entry of a list.
struct Listed {
    name: Option<Ident>,
    what: What,
}

impl Parse for Listed {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let is_named = input.peek(Ident) && input.peek2(Token![=]) && !input.peek2(Token![==]);
        let name = match is_named {
            true => {
                let name = input.parse()?;
                input.parse::<Token![=]>()?;
                Some(name)
            }
            false => None,
        };
        let what = match input.parse()? {
            Expr::Range(ExprRange {
                start: None,
                end: Some(all),
                limits: syn::RangeLimits::HalfOpen(_),
                ..
            }) => What::All(*all),
            one => What::One(one),
        };
        Ok(Self { name, what })
    }
}
