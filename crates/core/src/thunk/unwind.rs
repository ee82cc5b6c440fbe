//! Catches panics of users' code at the place where it is called.
//!
//! A panic aborts the transaction and does nothing else. The panic hook of the process reports it
//! first, like any other panic: a library does not replace the hook. A program that is built with
//! `panic = "abort"` ends at the panic.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs a user's code. If the code panics, it returns the message of the panic as an error. The
/// caller must then throw away, or undo, whatever the code has left half done.
pub fn catch<T>(code: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(code)).map_err(message)
}

fn message(panic: Box<dyn Any + Send>) -> String {
    let panic = match panic.downcast::<String>() {
        Ok(message) => return *message,
        Err(panic) => panic,
    };
    match panic.downcast::<&'static str>() {
        Ok(message) => (*message).to_owned(),
        Err(panic) => {
            // The value is of a user's type: its destructor may panic too, and nothing would catch
            // that.
            std::mem::forget(panic);
            "without a message".to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_caught_with_its_message_whatever_it_carries() {
        struct Fatal;

        impl Drop for Fatal {
            fn drop(&mut self) {
                panic!("dropped");
            }
        }

        assert_eq!(catch(|| 7), Ok(7));
        let fixed = catch(|| panic!("fixed"));
        let formatted = catch(|| panic!("of {}", 2));
        let foreign = catch(|| std::panic::panic_any(Fatal));
        let messages: [Result<(), String>; 3] = [fixed, formatted, foreign];
        assert_eq!(messages.map(Result::unwrap_err), ["fixed", "of 2", "without a message"]);
    }
}
