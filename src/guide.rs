//! Guides to transactions and tables. The repository has them as pages, beside others: about
//! clusters, HTTP, operations, tests under faults, and the protocol.
//!
//! - [`transactions`]: a first transaction, its keys, what it may do, and each mistake with its
//!   error
//! - [`tables`]: typed rows, indexes, rows that end, and how a type changes
//! - [`groups`]: partitioned data, what it costs, and what is promised

/// Links of the pages that lead elsewhere here than in the repository. The first definition of a
/// link counts.
macro_rules! page {
    ($($name:ident $file:literal)*) => {$(
        #[doc = "[tables.md]: crate::guide::tables"]
        #[doc = "[typed tables]: crate::guide::tables#when-a-type-changes"]
        #[doc = "[found]: crate::guide::transactions#its-keys"]
        #[doc = "[examples/bank.rs]: https://docs.rs/crate/plimsoll/latest/source/examples/bank.rs"]
        #[doc = "[examples/staged.rs]: https://docs.rs/crate/plimsoll/latest/source/examples/staged.rs"]
        #[doc = "[examples/watch.rs]: https://docs.rs/crate/plimsoll/latest/source/examples/watch.rs"]
        #[doc = "[The example social]: https://docs.rs/crate/plimsoll/latest/source/examples/social.rs"]
        #[doc = "[clippy.toml]: https://docs.rs/crate/plimsoll/latest/source/clippy.toml"]
        #[doc = "[command-line.md]: https://docs.rs/crate/plimsoll/latest/source/docs/command-line.md"]
        #[doc = "[protocol.md]: https://docs.rs/crate/plimsoll/latest/source/docs/protocol.md"]
        #[doc = "[protocol-groups.md]: https://docs.rs/crate/plimsoll/latest/source/docs/protocol-groups.md"]
        #[doc = "[simulating-groups.md]: https://docs.rs/crate/plimsoll/latest/source/docs/simulating-groups.md"]
        #[doc = "[performance.md]: https://docs.rs/crate/plimsoll/latest/source/docs/performance.md"]
        #[doc = "[testing.md]: https://docs.rs/crate/plimsoll/latest/source/docs/testing.md"]
        #[doc = "[upgrading.md]: https://docs.rs/crate/plimsoll/latest/source/docs/upgrading.md"]
        #[doc = ""]
        #[doc = include_str!($file)]
        pub mod $name {}
    )*};
}

page! {
    transactions "../docs/thunks.md"
    tables "../docs/tables.md"
    groups "../docs/groups.md"
}
