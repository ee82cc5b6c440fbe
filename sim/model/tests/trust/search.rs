//! Exhaustive search, for safety and for progress.

use std::collections::BTreeSet;
use std::fmt::Debug;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Property {
    Safety,
    Progress,
}

/// The property that fails, and a shortest schedule that shows it.
pub(super) type Counterexample = (Property, String);

/// Checks every state that follows from `first`, and returns their number. States with the same
/// `canonical` form count as one.
pub(super) fn explore<S: Clone + Ord, A: Debug>(
    first: S,
    canonical: impl Fn(&S) -> S,
    steps: impl Fn(&S) -> Vec<(A, S)>,
    mut check: impl FnMut(&S) -> Result<(), Counterexample>,
) -> Result<usize, Counterexample> {
    let mut seen = BTreeSet::from([canonical(&first)]);
    let mut queue: Vec<(S, Option<(usize, A)>)> = vec![(first, None)];
    let mut cursor = 0;
    while let Some((state, _)) = queue.get(cursor) {
        if let Err((property, mut schedule)) = check(state) {
            while let Some((parent, action)) = &queue[cursor].1 {
                (cursor, schedule) = (*parent, format!("{action:?}, {schedule}"));
            }
            return Err((property, schedule));
        }
        for (action, next) in steps(state) {
            if seen.insert(canonical(&next)) {
                queue.push((next, Some((cursor, action))));
            }
        }
        cursor += 1;
    }
    Ok(cursor)
}

/// Whether some schedule leads from `first` to a goal. `proven` caches states from which one does.
pub(super) fn reaches<S: Clone + Ord, A>(
    first: S,
    steps: impl Fn(&S) -> Vec<(A, S)>,
    is_goal: impl Fn(&S) -> bool,
    proven: &mut BTreeSet<S>,
) -> bool {
    let (mut seen, mut path, mut open) = (BTreeSet::new(), Vec::new(), vec![(0, first)]);
    while let Some((depth, state)) = open.pop() {
        path.truncate(depth);
        if is_goal(&state) || proven.contains(&state) {
            proven.extend(path);
            return true;
        }
        if seen.insert(state.clone()) {
            open.extend(steps(&state).into_iter().rev().map(|(_, next)| (depth + 1, next)));
            path.push(state);
        }
    }
    false
}

/// A set of nodes or of records, with one bit for each index.
pub(super) type Set = u8;

pub(super) fn contains(set: Set, index: usize) -> bool {
    set >> index & 1 == 1
}

/// The indices below `count` that pass the test.
pub(super) fn select(mut count: usize, test: impl Fn(usize) -> bool) -> Set {
    // This is the innermost loop, and iterators are slow in an unoptimised build.
    let mut set = 0;
    while count > 0 {
        count -= 1;
        set |= (test(count) as Set) << count;
    }
    set
}

pub(super) fn is_majority(nodes: Set, members: Set) -> bool {
    2 * (nodes & members).count_ones() > members.count_ones()
}
