//! The indexes of a derived row: `#[row(index)]`, `#[row(unique)]` and `#[row(expires)]` on its fields,
//! and `#[row(index(a, b))]` and `#[row(unique(a, b))]` on the struct. On a list,
//! `#[row(index(each))]` gives each element an entry.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream};
use syn::{DataStruct, DeriveInput, Error, Ident, LitInt, LitStr, Token, Type, parenthesized, token};

/// What a row declares.
#[derive(Default)]
pub(crate) struct Indexes {
    /// A constant for the table of each index.
    pub(crate) tables: Vec<TokenStream>,
    /// The statement that adds each entry of `row` to `entries`.
    pub(crate) rules: Vec<TokenStream>,
    pub(crate) declared: Vec<TokenStream>,
}

/// `KIND` or `KIND(FIELDS)`, followed by any of `, version = N`, `, sparse` and `, online`.
pub(crate) struct Index {
    kind: Ident,
    fields: Vec<Ident>,
    version: u16,
    /// Whether a row with `None` in one of the fields has no entry.
    is_sparse: bool,
    /// Whether the field is a list, of which each element has an entry.
    is_of_each: bool,
    is_online: bool,
}

impl Index {
    /// Parses it without the options.
    pub(crate) fn of_kind(kind: Ident, input: ParseStream<'_>) -> syn::Result<Self> {
        let mut fields = Vec::new();
        if input.peek(token::Paren) {
            let inside;
            parenthesized!(inside in input);
            fields.extend(inside.parse_terminated(Ident::parse, Token![,])?);
        }
        Ok(Self {
            kind,
            fields,
            version: 0,
            is_sparse: false,
            is_of_each: false,
            is_online: false,
        })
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
                word => {
                    return Err(Error::new(word.span(), "expected `version = N`, `sparse` or `online`"));
                }
            }
        }
        Ok(index)
    }
}

impl Indexes {
    /// `key` is the type of the row's key, and `all` are the indexes that stand beside its table.
    pub(crate) fn of(
        input: &DeriveInput,
        data: &DataStruct,
        (table, key): (&LitStr, &TokenStream),
        mut all: Vec<Index>,
    ) -> syn::Result<Self> {
        let is_row = |attribute: &&syn::Attribute| attribute.path().is_ident("row");
        for attribute in input.attrs.iter().filter(is_row).skip(1) {
            all.push(attribute.parse_args()?);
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
                if !index.fields.is_empty() && !is_of_each {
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
        for index in &all {
            let types = index
                .fields
                .iter()
                .map(|name| type_of(input, data, name))
                .collect::<syn::Result<Vec<_>>>()?;
            indexes.add(index, &types, (table, key), &input.vis)?;
        }
        Ok(indexes)
    }

    fn add(
        &mut self,
        index: &Index,
        types: &[&Type],
        (table, key): (&LitStr, &TokenStream),
        visibility: &syn::Visibility,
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
                    "unknown field option `{other}`; expected `index`, `unique` or `expires`"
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
        self.declared.push(quote!(Self::#constant.index(#version) #online));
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

fn is_option(of_field: &Type) -> bool {
    match of_field {
        Type::Group(group) => is_option(&group.elem),
        Type::Path(path) => path.path.segments.last().is_some_and(|last| last.ident == "Option"),
        _ => false,
    }
}
