//! `quorate sim files-scale`: one run of a large cluster, which prints what it has measured.

use clap::{Args, value_parser};
use quorate_cli::failure::{Done, Failure, Kind, print_result};
use quorate_scenarios::files::scale::{self, Size};

/// The size of the cluster. A cluster of a quarter of this size runs first, for comparison
#[derive(Args)]
pub(crate) struct Scale {
    /// Number of workers, at least 8 per rack
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = value_parser!(u64).range(..=2_000))]
    workers: u64,

    /// Number of racks, one of which fails
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u64).range(3..=250))]
    racks: u64,

    /// Number of chunks, at least 50 per worker
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    chunks: u64,

    /// Seed. Runs with the same seed are identical
    #[arg(long, value_name = "S", default_value_t = 1)]
    seed: u64,
}

impl Scale {
    pub(crate) fn run(self) -> Result<Done, Failure> {
        let Self { workers, racks, chunks, seed } = self;
        if workers < 8 * racks || chunks < 50 * workers {
            let cause = format!(
                "{workers} workers in {racks} racks with {chunks} chunks are too few to compare"
            );
            let help = "use at least 8 workers per rack and 50 chunks per worker";
            return Err(Failure::new(Kind::Usage, "run the simulation", cause, help));
        }
        Ok(match scale::run(seed, Size { workers, racks, chunks }) {
            Ok([small, large]) => {
                print_result(&format!(
                    "{small}\n{large}\npassed: both were repaired, and control traffic grows linearly"
                ));
                Done::Yes
            }
            Err(failure) => {
                print_result(&format!("FAILED {}: {}", failure.property, failure.what));
                Done::No
            }
        })
    }
}
