//! The options that size a new instance.

use clap::{Args, value_parser};
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::units::parse_size;
use quorate_server::RedisOptions;

pub(crate) const SHARDS_MAX: usize = 64;

#[derive(Args, Default)]
pub(crate) struct Size {
    /// Divide the --instance into this many shards, so that it speaks Redis Cluster's protocol
    /// [default: as many as the source has]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=SHARDS_MAX as u64))]
    shards: Option<u64>,

    /// Memory for the --instance's data, of all shards together [default: the saved limit, or at
    /// least 1.5 times what the keys need]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(crate) maxmemory: Option<u64>,
}

impl Size {
    pub(crate) fn is_given(&self) -> bool {
        self.shards.is_some() || self.maxmemory.is_some()
    }

    /// Clap does not enforce `requires` for an option that conflicts with a given one.
    pub(crate) fn require_instance(&self, instance: Option<&str>) -> Result<(), Failure> {
        if self.is_given() && instance.is_none() {
            let cause = "they apply only to a named Redis instance";
            return Err(Failure::new(
                Kind::Usage,
                "use --shards or --maxmemory",
                cause,
                "add --instance NAME",
            ));
        }
        Ok(())
    }

    /// Overrides the options of the request that creates the instance.
    pub(crate) fn apply(&self, options: &mut RedisOptions) {
        options.shards = self.shards.map(|count| count as usize).or(options.shards);
        options.maxmemory = self.maxmemory.or(options.maxmemory);
    }
}
