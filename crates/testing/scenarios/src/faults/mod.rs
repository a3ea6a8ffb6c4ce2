//! The faults that the scenarios share. A seed determines them before the run starts.
//!
//! | file | job |
//! | --- | --- |
//! | `chains.rs` | the faults of chain replicas, and an operator's orders to them |
//! | `data_path.rs` | the faults of chunkservers |
//! | `fault_profile.rs` | which kinds of faults a run has, and their rates |
//! | `plan.rs` | the schedule of actions, and how each is injected |
//! | `targeted_faults.rs` | faults that aim at the leader and at membership changes |
//! | `workers.rs` | the faults of workers and their links |

pub(crate) mod chains;
pub(crate) mod data_path;
pub(crate) mod fault_profile;
pub(crate) mod plan;
mod targeted_faults;
pub(crate) mod workers;
