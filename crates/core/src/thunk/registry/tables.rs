//! The tables of a registry. Each is kept in order by a thunk of its own.

use std::any::Any;
use std::sync::Arc;

use super::{Code, Registry, RegistryError};
use crate::codec::{DecodeError, inexactly};
use crate::key::{KeyRange, Value};
use crate::table::put_rows::PutRows;
use crate::thunk::Evaluation;
use crate::transaction::{Abort, Footprint, ThunkId};

/// The code that maintains one table.
pub(crate) trait Maintenance: Any + Send + Sync {
    fn table(&self) -> &'static str;
    fn indexes(&self) -> Vec<&'static str>;
    /// The keys of its rows, and those of each index.
    fn ranges(&self) -> Vec<KeyRange>;
    fn is_in_catalog(&self, evaluation: &Evaluation<'_>) -> bool;
    /// Its thunks of levels 3 and 4, whose versions stand for the table's definition.
    fn thunks(&self) -> [ThunkId; 2];
    fn evaluate(&self, arguments: &Value, evaluation: &mut Evaluation<'_>) -> Result<(), Abort>;
    /// Declares the table as a part of a switch, unless the catalog has this definition.
    fn switch(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort>;
}

#[doc(hidden)]
impl Registry {
    pub(crate) fn add_table(&mut self, table: Arc<dyn Maintenance>) -> Result<&mut Self, RegistryError> {
        if self.tables.iter().any(|known| known.table() == table.table()) || self.index_owner(table.table()).is_some() {
            let why = "a table of this name is registered already; register only its present definition".to_owned();
            let table = table.table();
            return Err(RegistryError::Table { table, why });
        }
        self.add_put_rows()?;
        for (thunk, is_former) in table.thunks().into_iter().zip([true, false]) {
            let table = Arc::clone(&table);
            self.add_code(thunk, Arc::new(Maintaining { table, is_former }))?;
        }
        self.tables.push(table);
        let pairs = self
            .maintained()
            .flat_map(|table| table.indexes().into_iter().map(|index| (index, table.table())));
        let pairs = Vec::from_iter(pairs);
        let is_shared = |one: &(&str, &str)| pairs.iter().any(|other| one.0 == other.0 && one.1 != other.1);
        let shared: Arc<[_]> = pairs.iter().copied().filter(is_shared).collect();
        self.shared_indexes = (!shared.is_empty()).then_some(shared);
        Ok(self)
    }

    /// Adds the thunk that writes typed rows, unless it is there. It runs the program's code, so it
    /// comes with the first table. A tool without tables needs it to submit it.
    pub fn add_put_rows(&mut self) -> Result<&mut Self, RegistryError> {
        if self.contains(&ThunkId::of::<PutRows>()) {
            return Ok(self);
        }
        self.add::<PutRows>()
    }

    /// Leaves a registered table to `owner`, whose index it is. Its thunks stay, because a log of
    /// level 3 may hold their records.
    pub(crate) fn treat_as_index(&mut self, index: &'static str, owner: &'static str) {
        self.tables.retain(|table| table.table() != index);
        self.index_owners.insert(index, owner);
    }

    pub fn index_owner(&self, index: &str) -> Option<&'static str> {
        self.index_owners.get(index).copied()
    }

    pub(crate) fn maintained(&self) -> impl Iterator<Item = &dyn Maintenance> {
        self.tables.iter().map(Arc::as_ref)
    }
}

struct Maintaining {
    table: Arc<dyn Maintenance>,
    /// Whether this is the thunk of level 3.
    is_former: bool,
}

const NOT_FOR_CLIENTS: &str = "the database submits this thunk itself";

impl Code for Maintaining {
    fn finds_keys(&self) -> bool {
        true
    }

    fn body_hash(&self) -> Option<u64> {
        None
    }

    fn encoded_again(&self, _: &Value) -> Option<Value> {
        None
    }

    fn footprint(&self, _: &Value) -> Result<Footprint, DecodeError> {
        Ok(Footprint::new())
    }

    fn evaluate(&self, arguments: &Value, evaluation: &mut Evaluation<'_>) -> Result<Value, Abort> {
        let _inexact = self.is_former.then(inexactly);
        evaluation.with_privilege(true, |evaluation| self.table.evaluate(arguments, evaluation))?;
        Ok(Value::default())
    }

    fn arguments_from(&self, _: &mut dyn erased_serde::Deserializer<'_>) -> Result<Value, String> {
        Err(NOT_FOR_CLIENTS.to_owned())
    }

    fn arguments_into(&self, _: &Value, _: &mut dyn erased_serde::Serializer) -> Result<(), String> {
        Err(NOT_FOR_CLIENTS.to_owned())
    }

    fn output_into(&self, _: &Value, _: &mut dyn erased_serde::Serializer) -> Result<(), String> {
        Err(NOT_FOR_CLIENTS.to_owned())
    }

    fn output_from(&self, _: &mut dyn erased_serde::Deserializer<'_>) -> Result<Value, String> {
        Err(NOT_FOR_CLIENTS.to_owned())
    }
}
