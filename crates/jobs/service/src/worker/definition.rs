//! The parts of a job's definition that the node reads. The task's process reads the rest.

use quorate_jobs::Kind;
use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Requests {
    options: MemoryRequests,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct MemoryRequests {
    map_memory_bytes: Option<u64>,
    reduce_memory_bytes: Option<u64>,
}

/// The memory that a job asks for.
pub(super) fn memory_bytes(definition: &str, kind: Kind) -> Option<u64> {
    let asked = serde_json::from_str::<Requests>(definition).ok()?.options;
    match kind {
        Kind::Map => asked.map_memory_bytes,
        Kind::Reduce => asked.reduce_memory_bytes,
        Kind::Commit | Kind::Cleanup => None,
    }
}

/// Can be parsed only from a job in which every step is built in.
#[derive(Deserialize)]
#[expect(dead_code, reason = "only the success of parsing matters")]
struct BuiltinSteps {
    mapper: Step,
    combiner: Option<Step>,
    reducer: Step,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Builtin(IgnoredAny),
}

/// Whether a task runs only Quorate's own code.
pub(super) fn is_builtin(definition: &str, kind: Kind) -> bool {
    matches!(kind, Kind::Commit | Kind::Cleanup)
        || serde_json::from_str::<BuiltinSteps>(definition).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_is_builtin_unless_it_may_start_a_program() {
        let own = r#"{"builtin":{"top":3}}"#;
        let command = r#"{"command":{}}"#;
        let program = r#"{"program":"count"}"#;
        for (mapper, combiner, reducer, kind, expected) in [
            (own, "null", own, Kind::Map, true),
            (own, own, own, Kind::Reduce, true),
            (command, own, own, Kind::Map, false),
            (own, command, own, Kind::Map, false),
            (own, own, program, Kind::Reduce, false),
            (command, command, program, Kind::Commit, true),
        ] {
            let job = format!(r#"{{"mapper":{mapper},"combiner":{combiner},"reducer":{reducer}}}"#);
            assert_eq!(is_builtin(&job, kind), expected, "{kind:?} of {job}");
        }
    }
}
