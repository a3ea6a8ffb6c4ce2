//! `quorate backup`, `restore`, `import` and `export`.

mod backup;
mod export;
mod import;
mod instance;
mod repository;
mod schedule;

pub use backup::{
    Backup, FirstStates, Password, Restore, RevisionOptions, Source as BackupSource, Without,
};
pub use export::Export;
pub use import::Import;
pub use schedule::read_recovery_secret;
