//! Checks the documentation and the packaged files against the code of all services.

mod dashboard;
mod health;
mod monitoring;
#[path = "../../../quorate/tests/released/page.rs"]
mod page;
mod routes_page;
mod settings_page;
