//! Delta debugging (Zeller and Hildebrandt, 2002), which finds a minimal failing sublist.

/// Removes as many items as possible while `fails` stays true. `fails` returns `None` when its budget is exhausted.
///
/// The full list is assumed to fail. Unless the budget runs out, the result is 1-minimal: removing
/// any single item makes the failure disappear.
pub(crate) fn ddmin<T: Clone>(
    mut items: Vec<T>,
    mut fails: impl FnMut(&[T]) -> Option<bool>,
) -> Vec<T> {
    let mut chunks = 1;
    while !items.is_empty() {
        let size = items.len().div_ceil(chunks);
        match smaller(&items, size, &mut fails) {
            None => break,
            Some(Some(rest)) => {
                items = rest;
                chunks = (chunks - 1).max(1);
            }
            Some(None) if size == 1 => break,
            Some(None) => chunks = (2 * chunks).min(items.len()),
        }
    }
    items
}

/// Tries removing each chunk of `size` items in turn, and returns the first resulting list that
/// still fails.
fn smaller<T: Clone>(
    items: &[T],
    size: usize,
    fails: &mut impl FnMut(&[T]) -> Option<bool>,
) -> Option<Option<Vec<T>>> {
    for start in (0..items.len()).step_by(size) {
        let end = (start + size).min(items.len());
        let rest = [&items[..start], &items[end..]].concat();
        if fails(&rest)? {
            return Some(Some(rest));
        }
    }
    Some(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ddmin_finds_the_two_failure_inducing_items_among_a_thousand() {
        let mut asked = 0;
        let found = ddmin((0..1_000).collect(), |some: &[u32]| {
            asked += 1;
            Some(some.contains(&17) && some.contains(&900))
        });
        assert_eq!(found, [17, 900]);
        assert!(asked < 100, "{asked} questions");
    }

    #[test]
    fn ddmin_drops_all_items_if_every_subset_fails_and_none_if_stopped() {
        assert_eq!(ddmin(vec![1, 2, 3], |_| Some(true)), Vec::<i32>::new());
        assert_eq!(ddmin(vec![1, 2, 3], |_| None), [1, 2, 3]);
    }
}
