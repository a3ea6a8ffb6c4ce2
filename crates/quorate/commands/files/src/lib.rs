//! `quorate fs`, `mr`, `hadoop` and `crawl`: files and jobs.

mod crawl;
mod fs;
mod hadoop;
mod mr;

pub use crawl::Crawl;
pub use fs::Fs;
pub use hadoop::{Hadoop, command_line};
pub use mr::Mr;
pub use mr::task::run_task;
