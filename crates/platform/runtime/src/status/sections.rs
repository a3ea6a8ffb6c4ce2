//! The services' parts of a node's status. Each service defines the type of its part.

use std::any::Any;
use std::sync::Arc;

use serde::{Serialize, Serializer};
use serde_json::Value;

use super::{ClientsStatus, DigestStatus, Metrics, Stats};

/// One service's part of a node's status.
pub trait ServiceStatus: Any + Send + Sync {
    /// An object with the fields that the service adds to `/status`.
    fn to_json(&self) -> Value;

    /// The service's name and client statistics, if it reports any.
    fn clients(&self) -> Option<(&'static str, &ClientsStatus)> {
        None
    }

    /// Why the service fails writes on this node, if it does. Operators see the service in red, with
    /// this text, so it should name the limit and what to do.
    fn writes_refused(&self) -> Option<&str> {
        None
    }

    /// Describes the service's under-replicated data, as far as this node knows. While there is any, the
    /// controller stops no node.
    fn shortfall(&self) -> Option<String> {
        None
    }

    /// The name and the findings of the service's chain, if it has one.
    fn digests(&self) -> Option<(&str, &DigestStatus)> {
        None
    }

    /// Adds the service's counts to the overview.
    fn add_stats(&self, _: &mut Stats) {}

    /// Adds the metrics that follow from the status.
    fn add_metrics(&self, _: &mut Metrics) {}
}

/// A collection of the parts of all services.
pub trait ServiceStatuses {
    /// The parts, in the order of the services.
    fn all(&self) -> Vec<&dyn ServiceStatus>;
}

/// The parts that a running node has collected, found by their type.
#[derive(Default)]
pub struct Sections(pub(crate) Vec<Arc<dyn ServiceStatus>>);

impl Sections {
    /// Returns a service's part. Each service in the node's catalog has one.
    pub fn get<T: ServiceStatus>(&self) -> &T {
        let mut parts = self.0.iter().map(|part| &**part as &dyn Any);
        parts.find_map(<dyn Any>::downcast_ref).expect("the service is in the catalog")
    }

    /// Replaces a service's part.
    pub fn set<T: ServiceStatus>(&mut self, status: T) {
        self.put(Arc::new(status));
    }

    /// Overwrites these parts with the ones that another thread has collected.
    pub(crate) fn include(&mut self, other: &Self) {
        other.0.iter().cloned().for_each(|part| self.put(part));
    }

    fn put(&mut self, new: Arc<dyn ServiceStatus>) {
        let type_of = |part: &dyn ServiceStatus| (part as &dyn Any).type_id();
        match self.0.iter_mut().find(|part| type_of(&***part) == type_of(&*new)) {
            Some(part) => *part = new,
            None => self.0.push(new),
        }
    }
}

impl ServiceStatuses for Sections {
    fn all(&self) -> Vec<&dyn ServiceStatus> {
        self.0.iter().map(|part| &**part).collect()
    }
}

impl Serialize for Sections {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let parts: Vec<Value> = self.0.iter().map(|part| part.to_json()).collect();
        out.collect_map(parts.iter().filter_map(Value::as_object).flatten())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Services that have only a name and clients.
    pub(crate) type Fakes = [(&'static str, ClientsStatus); 2];

    impl ServiceStatus for (&'static str, ClientsStatus) {
        fn to_json(&self) -> Value {
            serde_json::json!({ self.0: self.1 })
        }

        fn clients(&self) -> Option<(&'static str, &ClientsStatus)> {
            Some((self.0, &self.1))
        }
    }

    impl ServiceStatuses for Fakes {
        fn all(&self) -> Vec<&dyn ServiceStatus> {
            vec![&self[0], &self[1]]
        }
    }

    /// The status of a node with the services `first` and `second`.
    pub(crate) fn with_two_services() -> crate::status::NodeStatus<Fakes> {
        let services = ["first", "second"].map(|name| (name, ClientsStatus::default()));
        crate::status::NodeStatus { services, ..Default::default() }
    }

    #[test]
    fn a_part_replaces_the_earlier_one_of_its_type() {
        let mut sections = Sections::default();
        for connections in [1, 2] {
            sections.set(("first", ClientsStatus { connections, ..ClientsStatus::default() }));
        }
        assert_eq!(sections.get::<(&str, ClientsStatus)>().1.connections, 2);
        assert_eq!(serde_json::to_value(&sections).unwrap()["first"]["connections"], 2);
    }
}
