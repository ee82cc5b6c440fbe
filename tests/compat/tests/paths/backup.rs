//! The items of `plimsoll_backup`, the variants of its enums, and its methods.

const _: () = { use plimsoll_backup::{Archive, Backup, BackupError, Restored}; };
const _: () = { use plimsoll_backup::BackupError::{Behind, Damaged, NotCovered, NotEmpty, OtherCluster, Place, Read,
    Store, Watch, Write}; };
const _: fn() = || { use plimsoll_backup::Archive as T; let _ = (T::backup, T::in_store, T::open, T::restore); };
