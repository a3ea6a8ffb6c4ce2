//! `quorate sim lab`, `quorate sim kv-lab` and `quorate sim regression`: catalogues of small tests,
//! each of which is run with many seeds.

use clap::Args;
use quorate_cli::failure::{Done, Failure, Kind, print_result};
use quorate_scenarios::{RunOptions, Test};
use serde_json::json;

use super::SeedArgs;
use super::campaign::{Campaign, Total};
use super::files::{self, TraceFiles};

/// The tests and seeds to run
#[derive(Args)]
#[command(after_help = "Examples:
  quorate sim lab
  quorate sim lab --seeds 100
  quorate sim lab --name TestFigure82C --seed 7 --html figure8.html
  quorate sim kv-lab --name TestOnePartition3A
  quorate sim jobs-lab
  quorate sim regression --seeds 100")]
pub(crate) struct Catalogue {
    /// Run only this test [default: all tests]
    #[arg(long, value_name = "TEST")]
    name: Option<String>,

    #[command(flatten)]
    seeds: SeedArgs,

    #[command(flatten)]
    files: TraceFiles,
}

impl Catalogue {
    /// Runs the tests of the named catalogue.
    pub(super) fn run<T: Test>(&self, name: &str, rows: &'static [T]) -> Result<Done, Failure> {
        let mut whole = Total::default();
        let trace = self.files.are_wanted();
        let checker_steps = self.seeds.checker_steps;
        let options = RunOptions { trace, checker_steps, ..RunOptions::default() };
        let seeds = self.seeds.seeds();
        let json = self.seeds.json;
        let campaign = Campaign { seeds, options, json, folder: files::FOLDER.into() };
        for row in self.chosen(name, rows)? {
            let total = campaign.run(&|seed, options| row.run(seed, options));
            if self.seeds.json {
                let mut line = total.to_json(name, self.seeds.seed);
                line["test"] = json!(row.name());
                print_result(&line.to_string());
            } else {
                print_result(&format!(
                    "{:<48} {}; {} events, {:.0} s of virtual time in {:.2} s",
                    row.name(),
                    total.verdict(),
                    total.events,
                    total.virtual_ms as f64 / 1e3,
                    total.seconds,
                ));
            }
            whole.merge(total);
        }
        let seed = whole.failed.unwrap_or(self.seeds.seed);
        self.files.write(&format!("{name}, seed {seed}"), &whole.trace)?;
        if self.seeds.json {
            print_result(&whole.to_json(name, self.seeds.seed).to_string());
        } else {
            print_result(&format!(
                "{} runs: {}; {} events in {:.1} s; trace hash {}",
                whole.seeds,
                whole.verdict(),
                whole.events,
                whole.seconds,
                whole.hash
            ));
            whole.print_first_undecided();
        }
        Ok(whole.done())
    }

    fn chosen<T: Test>(&self, kind: &str, rows: &'static [T]) -> Result<Vec<&'static T>, Failure> {
        let Some(name) = &self.name else { return Ok(rows.iter().collect()) };
        let found: Vec<_> =
            rows.iter().filter(|row| row.name().eq_ignore_ascii_case(name)).collect();
        if !found.is_empty() {
            return Ok(found);
        }
        let names: Vec<_> = rows.iter().map(|row| row.name()).collect();
        let what = format!("run the {kind} {name}");
        let help = names.join(", ");
        Err(Failure::new(Kind::Usage, what, "no test has this name", format!("there are {help}")))
    }
}
