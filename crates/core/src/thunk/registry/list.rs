//! Tuples of thunks, which are registered together.

use super::{Registry, RegistryError};
use crate::thunk::Thunk;

/// Several thunks: a tuple of one to twelve of their types.
pub trait ThunkList {
    /// Registers all thunks of the list.
    ///
    /// # Errors
    ///
    /// The same as for [`Registry::register`], for the first thunk that cannot be registered. Those
    /// before it stay registered.
    fn register_in(registry: &mut Registry) -> Result<(), RegistryError>;
}

macro_rules! thunk_lists {
    ($($first:ident $($rest:ident)*;)*) => {$(
        impl<$first: Thunk, $($rest: Thunk),*> ThunkList for ($first, $($rest,)*) {
            fn register_in(registry: &mut Registry) -> Result<(), RegistryError> {
                registry.register::<$first>()?;
                $(registry.register::<$rest>()?;)*
                Ok(())
            }
        }
    )*};
}

thunk_lists! {
    A;
    A B;
    A B C;
    A B C D;
    A B C D E;
    A B C D E F;
    A B C D E F G;
    A B C D E F G H;
    A B C D E F G H I;
    A B C D E F G H I J;
    A B C D E F G H I J K;
    A B C D E F G H I J K L;
}
