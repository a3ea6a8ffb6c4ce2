//! A node's role in the status's JSON: its name, or an empty string if it is unknown.

use quorate_roster::Role;
use serde::{Deserialize, Deserializer, Serializer};

pub(super) fn serialize<S: Serializer>(role: &Option<Role>, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(role.map_or("", Role::name))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Role>, D::Error> {
    let name = String::deserialize(input)?;
    Ok([Role::Voter, Role::Learner, Role::Worker].into_iter().find(|role| role.name() == name))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::Role;
    use crate::status::NodeStatus;

    #[test]
    fn the_roles_of_older_and_newer_builds_are_read() {
        for (sent, role, shown) in [
            (json!({ "node_role": "voter" }), Some(Role::Voter), "voter"),
            (json!({ "node_role": "learner" }), Some(Role::Learner), "learner"),
            (json!({ "node_role": "worker" }), Some(Role::Worker), "worker"),
            (json!({ "node_role": "witness" }), None, ""),
            (json!({ "node_role": "" }), None, ""),
            (json!({}), None, ""),
        ] {
            let status: NodeStatus<Value> = from_value(sent).unwrap();
            assert_eq!(status.node_role, role);
            assert_eq!(json!(status)["node_role"], shown);
        }
    }
}
