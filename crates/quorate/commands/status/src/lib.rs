//! `quorate status`, `top`, `view` and `guest`: commands that show the status of services.

mod guest;
mod status;
mod top;
mod upgrade;
mod view;

pub use guest::Guest;
pub use status::Status;
pub use top::Top;
pub use upgrade::Upgrade;
pub use view::View;

/// A node and its status.
type Row = quorate_cli::nodes::Row<quorate_server::ServicesStatus>;
