//! The deepest evaluation that there can be, on the stack of a replica.

use plimsoll::limits::{CALLS_NESTED_MAX, VALUE_NESTING_MAX};
use plimsoll::thunk::{Evaluation, Thunk};
use plimsoll::transaction::{Abort, Footprint};
use serde::{Deserialize, Serialize};

use super::nested::{Tree, chain};

/// Calls itself so often, with a large frame each time, and then writes and reads its tree.
#[derive(Serialize, Deserialize)]
struct Dig {
    calls: usize,
    tree: Tree,
}

impl Thunk for Dig {
    const NAME: &'static str = "dig";
    const VERSION: u32 = 1;
    type Output = Option<Tree>;

    fn footprint(&self) -> Footprint {
        Footprint::new().write("tree")
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Option<Tree>, Abort> {
        // What a thunk may well have in place: a quarter of a mebibyte.
        let room = std::hint::black_box([0_u8; 256 << 10]);
        if self.calls == 0 {
            evaluation.put_as(&"tree".into(), &self.tree)?;
            return evaluation.get_as(&"tree".into());
        }
        let deeper = Self {
            calls: self.calls - 1,
            tree: self.tree.clone(),
        };
        let found = evaluation.call(&deeper);
        std::hint::black_box(&room);
        found
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_most_calls_within_each_other_at_the_deepest_value_fit_on_the_stack_of_a_replica() {
    let database = crate::shape::builder().replicas(1).thunk::<Dig>().open().await;
    let database = database.expect("threads and memory");
    // The arguments are a struct around the tree, and the output an option.
    let tree = chain(VALUE_NESTING_MAX - 1);
    let dig = Dig {
        calls: CALLS_NESTED_MAX,
        tree: tree.clone(),
    };
    let committed = database.submit(&dig).await.expect("it is deep, and not too deep");
    assert_eq!(committed.output, Some(tree));
    database.shutdown().await;
}
