//! `quorate backup`, `restore`, `import` and `export`.

mod backup;
mod export;
mod import;

pub use backup::{Backup, Contents as BackupContents, Restore};
pub use export::Export;
pub use import::Import;
