//! Tests of the namespace. The golden scripts of WebHDFS cover permissions, ACLs, quotas and messages.

mod backups;
mod budget;
mod chunks;
mod drafts;
mod formats;
mod model;
mod objects;
mod paging;
mod random;
mod stripes;
mod support;
mod versions;
