//! The options with which `quorate restore` starts guests.

use clap::Args;

#[derive(Args)]
pub(super) struct GuestOptions {
    /// For guests that have an upstream server: `keep` lets them connect to it, as after a real loss,
    /// and `none` starts them without it, as in a drill. By default they are not restored
    #[arg(long, value_name = "CHOICE", value_parser = ["keep", "none"])]
    #[arg(conflicts_with_all = ["to", "path", "znode", "prefix", "instance"])]
    upstream: Option<String>,

    /// Restore a guest that cannot be durable. It loses its files if both replicas stop
    #[arg(long, value_name = "MODE", value_parser = ["memory"])]
    #[arg(conflicts_with_all = ["to", "finish", "path", "znode", "prefix", "instance"])]
    durability: Option<String>,
}

impl GuestOptions {
    /// The query of the request that restores a guest.
    pub(super) fn query(&self) -> String {
        let upstream = self.upstream.iter().map(|it| format!("upstream={it}"));
        let durability = self.durability.iter().map(|it| format!("durability={it}"));
        Vec::from_iter(upstream.chain(durability)).join("&")
    }
}
