//! Directed simulations: each test sets up one situation that random faults rarely reach.

mod detection;
mod failover;
mod full_disk;
mod histories;
mod log_repair;
mod sleep;
mod slow_links;
mod support;
