//! `quorate sim` and `trace`: the simulator and its player.

mod player;
mod sim;

pub use player::Trace;
pub use sim::Sim;
