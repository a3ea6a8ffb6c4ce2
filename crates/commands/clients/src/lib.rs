//! Commands that use a service: `fs`, `mr`, `hadoop`, `crawl`, `kv` and `zk`.

mod crawl;
mod fs;
mod hadoop;
mod kv;
mod mr;
mod zk;

pub use crawl::Crawl;
pub use fs::Fs;
pub use hadoop::{Hadoop, command_line};
pub use kv::{Kv, Reach, RequestOptions};
pub use mr::Mr;
pub use mr::task::run_task;
pub use zk::Zk;
