//! Checks the documentation and the packaged files against the code of all services.

mod configuration;
mod dashboard;
mod health;
mod monitoring;
