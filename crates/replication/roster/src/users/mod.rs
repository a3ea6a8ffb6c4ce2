//! The users of a cluster. A user is a name with grants, and with credentials that prove the name to
//! every service. This module knows no service: each one declares its grant, and interprets its scopes.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `grant` | grants, scopes, and the kinds of grant that exist |
//! | `user` | a user's record, and the changes to it |
//! | `instances` | the instance that a login reaches if it names none |
//! | `declared` | the grants and keys that a file declares |
//! | `lease` | for how long a node may trust its copy of the users |
//! | `removed` | the names of removed users |
//! | `session` | short-lived credentials, and the rules that trust an issuer's tokens |
//! | `table` | all users, indexed by their credentials |
//!
//! A credential is valid only while a record lists it, or its parent. Removing a user and adding the name again
//! therefore revives no certificate and no token.

mod declared;
mod grant;
mod instances;
pub mod lease;
mod removed;
mod session;
mod table;
#[cfg(test)]
mod tests;
mod user;

pub use declared::check_access_key;
pub use grant::{
    ADMIN, BACKUP, Grant, GrantKind, MEMBERS, Mode, NO_GRANT, STATUS, Scope, is_below,
};
pub use removed::{check_not_removed, remember_removed};
pub use session::{Session, SessionClaims, SessionRules, TrustRule};
pub use table::{Login, Users};
pub use user::{Certificate, Credential, End, Remedy, User, check_name, digest, host_user_name};
