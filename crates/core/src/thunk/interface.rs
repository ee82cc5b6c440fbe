//! The functions and tables of a program, with their types as JSON shows them.

use crate::feed::access::feeds;
use crate::table::{BrokenReference, Definition as TableDefinition, Taken};
use crate::thunk::Registry;
use crate::thunk::query::query_id;
use crate::thunk::schema::explorer::Explorer;
use crate::thunk::schema::merge::{Merged, merge};
use crate::thunk::schema::probe::probed;
use crate::thunk::schema::types::{Definition, Form, Type};
use crate::transaction::ThunkId;

/// What a program offers to clients in other languages.
#[derive(Debug)]
pub struct Interface {
    /// Its thunks, ascending by name and version.
    pub thunks: Vec<Signature>,
    /// Its queries, ascending.
    pub queries: Vec<Signature>,
    /// Its tables, ascending.
    pub tables: Vec<TableTypes>,
    /// Its feeds, ascending.
    pub feeds: Vec<FeedTypes>,
    /// What [`Type::Named`] refers to.
    pub definitions: Vec<Definition>,
    /// Where a type is [unknown](Type::Unknown) and why, in words.
    pub gaps: Vec<String>,
    /// The types that have lost their name to another one, in words.
    pub clashes: Vec<String>,
}

/// The types of a thunk or query.
#[derive(Debug)]
pub struct Signature {
    /// The function.
    pub id: ThunkId,
    /// What it takes.
    pub arguments: Type,
    /// What it returns.
    pub output: Type,
    /// What the `detail` of its refusals may be; any JSON unless it has an error type of its own.
    pub refusals: Vec<Type>,
}

/// The types of a table.
#[derive(Debug)]
pub struct TableTypes {
    /// The table.
    pub name: &'static str,
    /// Its keys.
    pub key: Type,
    /// Its rows.
    pub row: Type,
    /// The names of its indexes.
    pub indexes: Vec<&'static str>,
    /// Whether clients may write its rows, unlike those of a total.
    pub is_writable: bool,
}

/// The types of a feed: those of its table, or any JSON if that is not among the chosen ones.
#[derive(Debug)]
pub struct FeedTypes {
    /// The feed.
    pub name: &'static str,
    /// Its keys.
    pub key: Type,
    /// Its rows.
    pub row: Type,
}

impl Interface {
    /// Describes the chosen functions and tables as a node sends them, with a stored UUID as bytes.
    /// No definition gets a `reserved` name.
    pub fn of(
        registry: &Registry,
        has_function: &dyn Fn(&ThunkId) -> bool,
        has_table: &dyn Fn(&str) -> bool,
        reserved: &[&str],
    ) -> Self {
        Self::explored(Explorer::default(), registry, has_function, has_table, reserved)
    }

    /// Describes the chosen functions and all tables, for a client that converts stored UUIDs to
    /// text.
    pub fn converted(registry: &Registry, has_function: &dyn Fn(&ThunkId) -> bool, reserved: &[&str]) -> Self {
        Self::explored(Explorer::telling_uuids(), registry, has_function, &|_| true, reserved)
    }

    fn explored(
        mut explorer: Explorer,
        registry: &Registry,
        has_function: &dyn Fn(&ThunkId) -> bool,
        has_table: &dyn Fn(&str) -> bool,
        reserved: &[&str],
    ) -> Self {
        let mut describe = |id: ThunkId| has_function(&id).then(|| Signature::of(id, registry, &mut explorer))?;
        let mut thunks = Vec::from_iter(registry.ids().cloned().filter_map(&mut describe));
        let mut queries = Vec::from_iter(registry.queries().map(query_id).filter_map(&mut describe));

        let is_chosen = |name: &str| has_table(name) && !name.starts_with("~plimsoll.");
        let mut chosen = Vec::from_iter(registry.tables().filter(|table| is_chosen(table.name())));
        chosen.sort_by_key(|table| table.name());
        let mut tables = Vec::from_iter(chosen.iter().map(|table| TableTypes {
            name: table.name(),
            key: table.key_type().in_json().unwrap_or(Type::Raw),
            row: explorer.explore(table.row_type, Form::Row, &format!("the rows of {}", table.name())),
            indexes: table.index_names(),
            is_writable: true,
        }));
        for table in &chosen {
            tables.extend(table.total_types().map(|(name, row_type)| {
                TableTypes {
                    name,
                    key: table
                        .index_key_type(name)
                        .and_then(|key| key.in_json())
                        .unwrap_or(Type::Raw),
                    row: explorer.explore(row_type, Form::Row, &format!("the rows of {name}")),
                    indexes: Vec::new(),
                    is_writable: false,
                }
            }));
        }
        tables.sort_by_key(|table| table.name);

        let gaps = std::mem::take(&mut explorer.gaps);
        let Merged {
            definitions,
            indexes,
            clashes,
        } = merge(explorer, reserved);
        for function in thunks.iter_mut().chain(&mut queries) {
            let types = [&mut function.arguments, &mut function.output].into_iter();
            types
                .chain(&mut function.refusals)
                .for_each(|one| one.renumber(&indexes));
        }
        tables.iter_mut().for_each(|table| table.row.renumber(&indexes));
        let feeds = Vec::from_iter(feeds(registry).map(|(name, of)| {
            let table = tables.iter().find(|table| table.name == of);
            let (key, row) = table.map_or((Type::Any, Type::Any), |table| (table.key.clone(), table.row.clone()));
            FeedTypes { name, key, row }
        }));
        Self {
            thunks,
            queries,
            tables,
            feeds,
            definitions,
            gaps,
            clashes,
        }
    }
}

impl Signature {
    /// `None` for a thunk that no client can call.
    fn of(id: ThunkId, registry: &Registry, explorer: &mut Explorer) -> Option<Self> {
        let types = registry.types_of(&id)?;
        let mut explore = |root, form, part| explorer.explore(root, form, &format!("the {part} of {}", id.name));
        let output = explore(types.output, Form::Output, "output");
        let arguments = explore(types.arguments, Form::Argument, "arguments");
        // A unique index refuses in the name of the thunk that writes.
        let taken = (!registry.is_query(&id)).then(probed::<Taken>);
        let has_references = registry.tables().any(TableDefinition::has_references);
        let broken = taken.filter(|_| has_references).map(|_| probed::<BrokenReference>());
        let refusals = types.refusal.map_or(vec![Type::Any], |own| {
            let all = [own].into_iter().chain(taken).chain(broken);
            all.map(|one| explore(one, Form::Refusal, "error")).collect()
        });
        Some(Self {
            id,
            arguments,
            output,
            refusals,
        })
    }
}
