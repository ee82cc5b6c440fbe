//! Panics of runs, and of the code of users in them.

use std::any::Any;

/// The message of a panic.
pub(crate) fn panic_in_words(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("panicked: {}", text.unwrap_or("without a message"))
}
