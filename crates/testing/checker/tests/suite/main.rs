//! Integration tests: public histories with known verdicts, comparison with brute force, and textbook cases.

mod brute_force;
mod engines;
mod fields;
mod formats;
mod generate;
mod models;
mod promises;
mod public_histories;
mod textbook;
