//! The list of services.

use std::any::Any;

use quorate_admin::Web;
use quorate_runtime::catalog::Catalog;
use quorate_runtime::service::NodeService;
use quorate_runtime::status::{ServiceStatus, ServiceStatuses};
use serde::{Deserialize, Serialize};

/// Generates the lists, the configuration struct and the status struct.
macro_rules! services {
    ($($(#[$in_status:meta])* $name:ident: $service:ident,)*) => {
        /// All services, in the order in which they start.
        pub const CATALOG: Catalog = Catalog(&[$(&$service::DESCRIPTOR,)*]);
        /// The services' additions to the admin port.
        pub const WEB: &[&Web] = &[$(&$service::WEB,)*];

        /// The services' tables in the configuration.
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct ServicesConfig {
            $(#[doc = concat!("`[", stringify!($name), "]`")] pub $name: $service::Config,)*
        }

        impl ServicesConfig {
            pub(crate) fn all(&self) -> Vec<&dyn NodeService> {
                vec![$(&self.$name,)*]
            }

            pub(crate) fn all_mut(&mut self) -> Vec<&mut dyn NodeService> {
                vec![$(&mut self.$name,)*]
            }

            pub(crate) fn into_tables(self) -> Vec<(&'static str, Box<dyn Any>)> {
                vec![$((stringify!($name), Box::new(self.$name)),)*]
            }
        }

        /// The status of a node's services.
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        #[serde(default)]
        pub struct ServicesStatus {
            $($(#[$in_status])* #[doc = stringify!($name)] pub $name: $service::Status,)*
        }

        impl ServiceStatuses for ServicesStatus {
            fn all(&self) -> Vec<&dyn ServiceStatus> {
                vec![$(&self.$name,)*]
            }
        }
    };
}

// Each line maps the name of a configuration table to a service's crate. An attribute on a line
// changes the service's key in `/status`.
services! {
    #[serde(flatten)]
    zookeeper: quorate_zookeeper_service,
    #[serde(rename = "kv")]
    etcd: quorate_etcd_service,
    redis: quorate_redis_service,
    files: quorate_files_service,
    jobs: quorate_jobs_service,
    guests: quorate_guests_service,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_status_that_a_node_writes_has_the_fields_that_commands_read() {
        assert_eq!(json!(CATALOG.empty_status()), json!(ServicesStatus::default()));
    }

    #[test]
    fn each_service_is_named_like_its_table() {
        let tables = json!(ServicesConfig::default());
        assert!(CATALOG.services().all(|service| tables[service.name].is_object()));
    }
}
