//! Checks the documentation and the packaged files against the code of all services.

mod dashboard;
mod health;
mod monitoring;
mod settings_page;
