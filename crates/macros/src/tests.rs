//! Each mistake is told with what to write, and at its place in the source.

use proc_macro2::TokenStream;

use crate::{action, key, row, thunk};

/// `told` is what the expansion says, and `place` the text to which it points.
fn check(input: &str, expanded: syn::Result<TokenStream>, place: &str, told: &str) {
    let error = expanded.expect_err(input);
    let found = error.span().source_text().unwrap_or_default();
    assert!(
        found == place && error.to_string().contains(told),
        "{input}: `{found}`: {error}"
    );
}

fn tokens(text: &str) -> TokenStream {
    text.parse().expect("these are tokens")
}

#[test]
fn what_is_no_action() {
    const SOUND: &str = "async fn f(run: Run<'_, ()>) -> Result<(), ActionError> {}";
    for (attribute, function, place, told) in [
        ("retries = 3", SOUND, "retries", "unknown action option `retries`"),
        ("attempts = 0", SOUND, "0", "at least one attempt"),
        ("then = a, then = b", SOUND, "then", "given twice"),
        ("timeout = \"30\"", SOUND, "\"30\"", "one of the units"),
        ("backoff = \"0s\"", SOUND, "\"0s\"", "above 0"),
        ("name = \"a b\"", SOUND, "\"a b\"", "visible ASCII"),
        ("", &SOUND[6..], "fn", "`async fn`"),
        ("", "async fn f(a: u8) {}", "(a: u8)", "the first argument"),
        ("", "async fn f(run: Run<'_, ()>) -> u8 {}", "u8", "ActionError"),
    ] {
        check(
            attribute,
            action::expand(tokens(attribute), tokens(function)),
            place,
            told,
        );
    }
}

#[test]
fn what_is_no_transaction() {
    const SOUND: &str = "fn f(tx: &mut Evaluation<'_>) -> Result<(), Abort> {}";
    for (attribute, function, place, told) in [
        ("write(a)", SOUND, "write", "unknown thunk option `write`"),
        ("audit(reason)", SOUND, "reason", "the thunk has no argument `reason`"),
        ("version = \"2\"", SOUND, "\"2\"", "expected integer literal"),
        (
            "",
            "fn f() -> Result<(), Abort> {}",
            "()",
            "the first argument must be `tx: &mut Evaluation<'_>`",
        ),
        (
            "",
            "fn f(tx: &mut Evaluation<'_>) {}",
            "f",
            "must return `Result<T, Abort>`",
        ),
        (
            "",
            "fn f(tx: &mut Evaluation<'_>) -> i64 {}",
            "i64",
            "must return `Result<T, Abort>`",
        ),
        (
            "",
            "async fn f(tx: &mut Evaluation<'_>) -> Result<(), Abort> {}",
            "async",
            "cannot be `async`",
        ),
        (
            "",
            "fn f<T>(tx: &mut Evaluation<'_>, a: T) -> Result<(), Abort> {}",
            "<T>",
            "cannot be generic",
        ),
        (
            "",
            "fn f(tx: &mut Evaluation<'_>, a: &mut i64) -> Result<(), Abort> {}",
            "&mut i64",
            "cannot be `&mut`",
        ),
        (
            "",
            "fn f(tx: &mut Evaluation<'_>, (a, b): (i64, i64)) -> Result<(), Abort> {}",
            "(a, b)",
            "a plain name",
        ),
    ] {
        check(
            function,
            thunk::expand(tokens(attribute), tokens(function)),
            place,
            told,
        );
    }
}

#[test]
fn what_is_no_key() {
    for (input, place, told) in [
        ("enum Way { In(u8), Out }", "(u8)", "cannot have fields"),
        ("struct Of<T>(T);", "<T>", "cannot have generic parameters"),
        ("struct Nothing;", "Nothing", "at least one field"),
        ("struct Nothing {}", "Nothing", "at least one field"),
    ] {
        check(input, key::expand(tokens(input)), place, told);
    }
}

#[test]
fn what_is_no_row() {
    for (input, place, told) in [
        ("struct Order { number: u64 }", "Order", "a row needs a table and a key"),
        (
            "#[row(table = \"orders\")] struct Order { number: u64 }",
            ")",
            "key = ..",
        ),
        (
            "#[row(table = \"orders\", key = id, history = \"3 months\")] struct Order { id: u64 }",
            "\"3 months\"",
            "such as \"90d\"",
        ),
        (
            "#[row(table = \"orders\", key = id, history = \"9d\")] struct Order { id: u64, #[row(expires)] end: Hlc }",
            "\"9d\"",
            "both `history` and `expires`",
        ),
        (
            "#[row(name = \"orders\")] struct Order { number: u64 }",
            "name",
            "unknown row option `name`",
        ),
        (
            "#[row(table = \"orders\", key = id)] struct Order { number: u64 }",
            "id",
            "Order has no field `id`",
        ),
        (
            "#[row(table = \"orders\", key = id)] enum Order { New }",
            "Order",
            "a row must be a struct",
        ),
        (
            "#[row(table = \"t\", key = id)] struct T { id: u64, #[row(index(every))] all: Vec<Hlc> }",
            "index",
            "`index(each)` for a list",
        ),
        (
            "#[row(table = \"t\", key = id)] struct T { id: u64, #[row(expires(each))] all: Vec<Hlc> }",
            "expires",
            "cannot be combined",
        ),
        (
            "#[row(table = \"t\", key = id)] struct T { id: u64, #[row(index(each), sparse)] all: Vec<Hlc> }",
            "index",
            "cannot be combined",
        ),
        (
            "#[row(table = \"t\", key = id, total(a))] struct T { id: u64, a: u8, #[row(expires)] end: Hlc }",
            "total",
            "cannot expire",
        ),
        (
            "#[row(table = \"t\", key = id, total(a, b))] struct T { id: u64, a: u8, b: u8 }",
            "b",
            "sums one field",
        ),
        (
            "#[row(table = \"t\", key = id)] struct T { id: u64, #[row(total)] a: u8 }",
            "total",
            "on the struct",
        ),
        (
            "#[row(table = \"t\", key = id)] #[row(index(a), references = U)] struct T { id: u64, a: u8 }",
            "index",
            "on the field",
        ),
    ] {
        check(input, row::expand(tokens(input)), place, told);
    }
}
