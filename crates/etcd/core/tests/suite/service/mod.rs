//! Tests of one server with a mock log. By default, every proposal is applied immediately.

mod auth;
mod calls;
mod fixture;
mod grants;
mod leases;
mod limits;
mod loads;
mod resubmission;
mod watches;
