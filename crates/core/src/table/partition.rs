//! How a tenant is named by the first component of its keys.

use xxhash_rust::xxh3::xxh3_64;

use super::{KeyType, Table, TableKey};
use crate::thunk::Partitions;

impl Partitions {
    /// Adds the rows whose keys begin with `tenant`, in all partitioned tables. Its type must be
    /// that of their first component.
    #[must_use]
    pub fn with<C: TableKey>(mut self, tenant: &C) -> Self {
        let mut bytes = Vec::new();
        C::encode(tenant.borrowed(), &mut bytes);
        self.0.push(xxh3_64(&bytes));
        self
    }
}

/// The description and the name of the type by which a table is partitioned.
pub(crate) type Component = (Vec<u8>, &'static str);

/// The description is empty unless keys of type `K` begin with a `C`.
pub(crate) fn component<K: TableKey, C: TableKey>() -> Component {
    let (mut whole, mut first) = (Vec::new(), Vec::new());
    K::describe(&mut whole);
    C::describe(&mut first);
    whole.truncate(first.len());
    if !KeyType(&whole).may_be(KeyType(&first)) {
        first.clear();
    }
    (first, std::any::type_name::<C>())
}

impl<K: TableKey, V, I> Table<K, V, I> {
    /// The same table, with a partition for each first component of its keys, whose type is `C`. A
    /// database with groups that is created with this table registered places it as
    /// [`hashed_by`](Self::hashed_by) does.
    #[must_use]
    pub const fn partitioned_by<C: TableKey>(mut self) -> Self {
        self.partition = Some(component::<K, C>);
        self
    }
}
