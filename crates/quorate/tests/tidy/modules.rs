//! Finds cycles among a crate's top-level modules, by the paths in their code. Tests are exempt.

use std::collections::{BTreeMap, BTreeSet};

use super::Source;
use super::workspace::Krate;

/// The modules that each module uses.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// Returns the modules that are part of a cycle or lie between two cycles, if there are any.
pub(crate) fn cycle(krate: &Krate) -> Option<Vec<String>> {
    let mut graph = Graph::new();
    for path in krate.files("src") {
        let inside =
            path.strip_prefix(krate.path("src")).expect("it is in `src`").with_extension("");
        let mut parts: Vec<_> = inside.iter().map(|part| part.to_string_lossy()).collect();
        parts.retain(|part| part != "mod");
        let code: String = Source::read(&path).without_tests().code().collect();
        let mut used = first_segments(&code, "crate::");
        used.extend(first_segments(&code, &"super::".repeat(parts.len())));
        used.remove(&*parts[0]);
        graph.entry(parts[0].to_string()).or_default().extend(used);
    }
    assert!(graph.values().any(|used| !used.is_empty()), "no paths were found");
    cyclic_part(graph)
}

/// The names that follow `root` in paths, such as `a` and `b` in `crate::{a::X, b}`.
fn first_segments(code: &str, root: &str) -> BTreeSet<String> {
    let name = |text: &str| {
        text.trim_start().chars().take_while(|it| it.is_alphanumeric() || *it == '_').collect()
    };
    let mut names = BTreeSet::new();
    for rest in code.split(root).skip(1) {
        names.insert(name(rest));
        let mut depth = 0;
        for (at, letter) in rest.char_indices() {
            depth += i32::from(letter == '{') - i32::from(letter == '}');
            match (depth, letter) {
                (0 | -1, _) => break,
                (1, '{' | ',') => drop(names.insert(name(&rest[at + 1..]))),
                _ => {}
            }
        }
    }
    names.remove("");
    names
}

/// Removes modules that use no remaining module or that none uses, until only cycles are left.
fn cyclic_part(mut graph: Graph) -> Option<Vec<String>> {
    loop {
        let before = graph.clone();
        graph.retain(|name, used| {
            used.iter().any(|used| before.contains_key(used))
                && before.values().any(|used| used.contains(name))
        });
        if graph.len() == before.len() {
            return (!graph.is_empty()).then(|| graph.into_keys().collect());
        }
    }
}

#[test]
fn paths_are_found_in_plain_and_grouped_imports() {
    let code = "use crate::a::X; use crate::{b::{Y, Z}, c}; crate::d::f(e, g);";
    assert!(first_segments(code, "crate::").iter().eq(["a", "b", "c", "d"]));
}

#[test]
fn only_a_cycle_is_reported() {
    let graph = |edges: &[(&str, &str)]| {
        edges.iter().map(|(from, to)| (from.to_string(), [to.to_string()].into())).collect()
    };
    assert_eq!(cyclic_part(graph(&[("a", "b"), ("b", "c")])), None);
    let found = cyclic_part(graph(&[("a", "b"), ("b", "c"), ("c", "b")]));
    assert_eq!(found, Some(vec!["b".into(), "c".into()]));
}
