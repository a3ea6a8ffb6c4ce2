//! Tests of the real storage on a simulated faulty disk (RAFT-15, RAFT-16, RAFT-17).

mod crashes;
mod damage;
mod failures;
mod full;
mod node;
