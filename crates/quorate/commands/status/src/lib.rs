//! `quorate status`, `top`, `view` and `dashboard`: commands that show a cluster.

mod dashboard;
mod status;
mod top;
mod view;

pub use dashboard::Dashboard;
pub use status::{Status, cluster_of, guests};
pub use top::Top;
pub use view::View;

/// A node and its status.
pub type Row = quorate_cli::nodes::Row<quorate_server::ServicesStatus>;
