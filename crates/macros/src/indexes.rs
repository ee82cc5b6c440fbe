//! The indexes of a derived row: `#[row(index)]`, `#[row(unique)]` and `#[row(expires)]` on its fields,
//! and `#[row(index(a, b))]` and `#[row(unique(a, b))]` on the struct. On a list,
//! `#[row(index(each))]` gives each element an entry. `#[row(references = Parent)]` is an index too,
//! and so is a [total](crate::totals). `#[row(rule(function, indexes..))]` adds a handwritten rule.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream};
use syn::{DataStruct, DeriveInput, Error, Expr, Ident, LitInt, LitStr, Token, Type, parenthesized, token};

use crate::totals::Total;

/// What a row declares.
#[derive(Default)]
pub(crate) struct Indexes {
    /// A constant for the table of each index.
    pub(crate) tables: Vec<TokenStream>,
    /// The statement that adds each entry of `row` to `entries`.
    pub(crate) rules: Vec<TokenStream>,
    pub(crate) declared: Vec<TokenStream>,
    /// Items that compile only if the references are sound.
    pub(crate) assertions: Vec<TokenStream>,
}

/// `KIND` or `KIND(FIELDS)`, followed by any of `, version = N`, `, sparse`, `, online` and
/// `, references = Parent`. The last one can also stand alone, for a plain index.
pub(crate) struct Index {
    kind: Ident,
    fields: Vec<Ident>,
    version: u16,
    /// Whether a row with `None` in one of the fields has no entry.
    is_sparse: bool,
    /// Whether the field is a list, of which each element has an entry.
    is_of_each: bool,
    is_online: bool,
    parent: Option<Type>,
    total: Option<Total>,
    /// A handwritten rule, and then the indexes that it declares.
    rule: Vec<Expr>,
}

/// What a table's definition is told of an index, as `plimsoll::table::Derived`.
#[derive(Default)]
struct Derived<'a> {
    fields: &'a [String],
    is_unique: bool,
    is_sparse: bool,
    expires: bool,
    parent: Option<&'a Type>,
    is_optional: bool,
    begins_like_row: bool,
    summed: Option<String>,
}

impl Derived<'_> {
    fn call(&self) -> TokenStream {
        let Self {
            fields,
            is_unique,
            is_sparse,
            expires,
            parent,
            is_optional,
            begins_like_row,
            summed,
        } = self;
        let summed = summed.as_ref().map_or(
            quote!(::core::option::Option::None),
            |field| quote!(::core::option::Option::Some(#field)),
        );
        // The parent may be the row itself, whose constant is being defined.
        let parent = parent.map_or(
            quote!(::core::option::Option::None),
            |parent| quote!(::core::option::Option::Some(|| <#parent as ::plimsoll::table::Row>::TABLE.name())),
        );
        quote!(.derived(::plimsoll::table::Derived {
            fields: &[#(#fields),*],
            is_unique: #is_unique,
            is_sparse: #is_sparse,
            expires: #expires,
            parent: #parent,
            is_optional: #is_optional,
            begins_like_row: #begins_like_row,
            summed: #summed,
        }))
    }
}

impl Index {
    /// Parses it without the options.
    pub(crate) fn of_kind(kind: Ident, input: ParseStream<'_>) -> syn::Result<Self> {
        let mut index = Self {
            kind,
            fields: Vec::new(),
            version: 0,
            is_sparse: false,
            is_of_each: false,
            is_online: false,
            parent: None,
            total: None,
            rule: Vec::new(),
        };
        if index.kind == "references" {
            input.parse::<Token![=]>()?;
            index.parent = Some(input.parse()?);
            index.kind = Ident::new("index", index.kind.span());
        } else if input.peek(token::Paren) {
            let inside;
            parenthesized!(inside in input);
            match index.kind.to_string().as_str() {
                "total" => index.total = Some(inside.parse()?),
                "rule" => index.rule.extend(inside.parse_terminated(Expr::parse, Token![,])?),
                _ => index.fields.extend(inside.parse_terminated(Ident::parse, Token![,])?),
            }
        } else if index.kind == "total" {
            index.total = Some(Total::default());
        }
        Ok(index)
    }
}

impl Parse for Index {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let mut index = Self::of_kind(input.parse()?, input)?;
        while input.parse::<Option<Token![,]>>()?.is_some() && !input.is_empty() {
            match input.parse::<Ident>()? {
                word if word == "online" => index.is_online = true,
                word if word == "sparse" => index.is_sparse = true,
                word if word == "version" => {
                    input.parse::<Token![=]>()?;
                    index.version = input.parse::<LitInt>()?.base10_parse()?;
                }
                word if word == "references" => {
                    input.parse::<Token![=]>()?;
                    index.parent = Some(input.parse()?);
                }
                word => {
                    let message = "expected `version = N`, `sparse`, `online` or `references = Parent`";
                    return Err(Error::new(word.span(), message));
                }
            }
        }
        Ok(index)
    }
}

impl Indexes {
    /// `key` is the type of the row's key, which begins with the field `first`. `all` are the indexes
    /// that stand beside its table.
    pub(crate) fn of(
        input: &DeriveInput,
        data: &DataStruct,
        (table, key): (&LitStr, &TokenStream),
        first: Option<&Ident>,
        mut all: Vec<Index>,
    ) -> syn::Result<Self> {
        let is_row = |attribute: &&syn::Attribute| attribute.path().is_ident("row");
        for attribute in input.attrs.iter().filter(is_row).skip(1) {
            all.push(attribute.parse_args()?);
        }
        if let Some(index) = all.iter().find(|index| index.parent.is_some()) {
            let message = "put `references` on the field that holds the parent's key";
            return Err(Error::new(index.kind.span(), message));
        }
        for field in &data.fields {
            for attribute in field.attrs.iter().filter(is_row) {
                let index: Index = attribute.parse_args()?;
                let wrong = |message| Error::new(index.kind.span(), message);
                let name = field
                    .ident
                    .clone()
                    .ok_or_else(|| wrong("an indexed field needs a name"))?;
                let is_of_each = matches!(&index.fields[..], [word] if word == "each");
                if index.total.is_some() || index.kind == "rule" {
                    return Err(wrong(
                        "declare a total or a rule on the struct, as in `total(cents, by = month)`",
                    ));
                } else if index.parent.is_some() && (is_of_each || index.kind == "expires") {
                    return Err(wrong("`references` cannot be combined with `each` or `expires`"));
                } else if !index.fields.is_empty() && !is_of_each {
                    return Err(wrong(
                        "declare an index of several fields on the struct, or write `index(each)` for a list",
                    ));
                } else if is_of_each && (index.kind == "expires" || index.is_sparse) {
                    return Err(wrong("`each` cannot be combined with `expires` or `sparse`"));
                }
                all.push(Index {
                    fields: vec![name],
                    is_of_each,
                    ..index
                });
            }
        }
        let mut indexes = Self::default();
        let types_of = |fields: &[Ident]| -> syn::Result<Vec<_>> {
            fields.iter().map(|name| type_of(input, data, name)).collect()
        };
        for index in &all {
            let wrong = |message: &str| Err(Error::new(index.kind.span(), message));
            if let Some(total) = &index.total {
                if all.iter().any(|other| other.kind == "expires") {
                    return wrong("a table with totals cannot expire, since an expired row would stay in the sums");
                } else if index.is_sparse || index.is_online {
                    return wrong("the only option of a total is `version = N`");
                }
                let summed = types_of(total.summed.as_slice())?.pop();
                let expanded = total.expand(table, &input.vis, summed, &types_of(&total.by)?, index.version.into());
                let name_of = |field: &Ident| field.unraw().to_string();
                let by = Vec::from_iter(total.by.iter().map(name_of));
                let derived = Derived {
                    fields: &by,
                    summed: total.summed.as_ref().map(name_of),
                    begins_like_row: total.by.first().is_some_and(|field| Some(field) == first),
                    ..Derived::default()
                };
                let derived = derived.call();
                indexes.tables.push(expanded.constant);
                indexes.rules.push(expanded.rule);
                let declared = expanded.indexes.iter().map(|index| quote!(#index #derived));
                indexes.declared.extend(declared);
            } else if index.kind == "rule" {
                let Some((rule, declared @ [_, ..])) = index.rule.split_first() else {
                    return wrong("name the function and its indexes, as in `rule(by_month, BY_MONTH.index(1))`");
                };
                indexes.rules.push(quote!((#rule)(row, entries);));
                indexes.declared.extend(declared.iter().map(|index| quote!(#index)));
            } else {
                let is_declarable = !index.is_of_each && index.fields.iter().all(|name| is_plain(data, name));
                indexes.add(
                    index,
                    &types_of(&index.fields)?,
                    (table, key),
                    &input.vis,
                    is_declarable,
                )?;
            }
        }
        Ok(indexes)
    }

    fn add(
        &mut self,
        index: &Index,
        types: &[&Type],
        (table, key): (&LitStr, &TokenStream),
        visibility: &syn::Visibility,
        is_declarable: bool,
    ) -> syn::Result<()> {
        let Index { kind, fields, .. } = index;
        let wrong = |message: &str| Err(Error::new(kind.span(), message));
        let names: Vec<_> = fields.iter().map(|name| name.unraw().to_string()).collect();
        let constant = format_ident!("BY_{}", names.join("_").to_uppercase());
        let name = format!("{}.by-{}", table.value(), names.join("-").replace('_', "-"));
        let (components, values) = match index.is_of_each {
            true => (
                quote!(#(<#types as ::core::iter::IntoIterator>::Item)*),
                quote!(::plimsoll::table::TableKey::borrowed(element)),
            ),
            false => (
                quote!(#(#types),*),
                quote!(#(::plimsoll::table::TableKey::borrowed(&row.#fields)),*),
            ),
        };
        let own = quote!(::plimsoll::table::Row::key(row));
        let (entry, mut rule) = match (kind.to_string().as_str(), &fields[..]) {
            (_, []) => return wrong("name the fields of the index, as in `index(city, age)`"),
            ("index", _) => (
                quote!((#components, #key)),
                quote!(entries.add(Self::#constant, (#values, #own));),
            ),
            ("unique", [_]) => (components, quote!(entries.unique(Self::#constant, #values, &());)),
            ("unique", _) => (
                quote!((#components)),
                quote!(entries.unique(Self::#constant, (#values), &());),
            ),
            ("expires", [end]) => (
                quote!((#components, #key)),
                quote!(entries.ends(Self::#constant, row.#end, #own);),
            ),
            ("expires", _) => return wrong("a row expires by one field"),
            (other, _) => {
                return wrong(&format!(
                    "unknown field option `{other}`; expected `index`, `unique`, `references` or `expires`"
                ));
            }
        };
        if index.is_of_each {
            rule = quote!(for element in ::core::iter::IntoIterator::into_iter(#(&row.#fields)*) { #rule });
        }
        if index.is_sparse {
            let optional: Vec<_> = fields
                .iter()
                .zip(types)
                .filter(|(_, of_field)| is_option(of_field))
                .map(|(field, _)| field)
                .collect();
            if optional.is_empty() {
                return wrong("a sparse index needs a field of type `Option<..>`");
            }
            rule = quote!(if #(row.#optional.is_some())&&* { #rule });
        }
        let doc = format!("The index of the rows by `{}`.", names.join("`, `"));
        self.tables.push(quote! {
            #[doc = #doc]
            #visibility const #constant: ::plimsoll::table::Table<#entry, ()> = ::plimsoll::table::Table::new(#name);
        });
        self.rules.push(rule);
        // The kind is part of the version, so that the index is built again when that changes.
        let of_kind = u32::from(kind == "unique")
            + 2 * u32::from(kind == "expires")
            + (u32::from(index.is_sparse) << 20)
            + (u32::from(index.is_of_each) << 21);
        let version = 4 * u32::from(index.version) + of_kind;
        let online = index.is_online.then(|| quote!(.online()));
        let derived = Derived {
            fields: if is_declarable && kind != "expires" {
                &names
            } else {
                &[]
            },
            is_unique: kind == "unique",
            is_sparse: index.is_sparse,
            expires: kind == "expires",
            parent: index.parent.as_ref(),
            is_optional: is_option(types[0]),
            begins_like_row: false,
            summed: None,
        };
        if let Some(parent) = &index.parent {
            let field = types[0];
            let mut parent_key = quote!(<#parent as ::plimsoll::table::Row>::Key);
            if derived.is_optional {
                parent_key = quote!(::core::option::Option<#parent_key>);
            }
            self.assertions.push(quote_spanned! {kind.span()=>
                const _: ::core::marker::PhantomData<#parent_key> = ::core::marker::PhantomData::<#field>;
                const _: () = ::core::assert!(
                    !<#parent as ::plimsoll::table::Row>::TABLE.has_expiring_rows(),
                    "a row cannot refer to one that expires"
                );
            });
        }
        let derived = derived.call();
        self.declared
            .push(quote!(Self::#constant.index(#version) #online #derived));
        Ok(())
    }
}

/// The type of the field with this name.
pub(crate) fn type_of<'a>(input: &DeriveInput, data: &'a DataStruct, name: &Ident) -> syn::Result<&'a Type> {
    let field = data.fields.iter().find(|field| field.ident.as_ref() == Some(name));
    Ok(&field
        .ok_or_else(|| Error::new(name.span(), format!("{} has no field `{name}`", input.ident)))?
        .ty)
}

/// Whether the stored bytes of this field are likely to give its key. The table's definition and
/// every write compare that with the code.
fn is_plain(data: &DataStruct, name: &Ident) -> bool {
    data.fields.iter().any(|field| {
        let has_serde_options = field.attrs.iter().any(|attribute| attribute.path().is_ident("serde"));
        field.ident.as_ref() == Some(name) && !has_serde_options && is_scalar(&field.ty)
    })
}

fn is_scalar(of_field: &Type) -> bool {
    const SCALARS: [&str; 14] = [
        "u8", "u16", "u32", "u64", "u128", "i8", "i16", "i32", "i64", "i128", "f32", "f64", "bool", "String",
    ];
    let written = quote!(#of_field).to_string().replace(' ', "");
    let inner = written.strip_prefix("Option<").and_then(|rest| rest.strip_suffix('>'));
    let inner = inner.unwrap_or(&written);
    SCALARS.contains(&inner) || inner == "Vec<u8>"
}

fn is_option(of_field: &Type) -> bool {
    match of_field {
        Type::Group(group) => is_option(&group.elem),
        Type::Path(path) => path.path.segments.last().is_some_and(|last| last.ident == "Option"),
        _ => false,
    }
}
