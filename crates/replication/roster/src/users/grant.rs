//! Grants and their scopes.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::users::check_name;

/// The grant that includes all others, and the management of users.
pub const ADMIN: &str = "admin";
/// The grant to download all data.
pub const BACKUP: &str = "backup";
/// The grant to add, drain and remove nodes, and to move leaders.
pub const MEMBERS: &str = "members";
/// The grant to read metrics, and the dashboard without the services' data.
pub const STATUS: &str = "status";

/// The placeholder for the missing grant in a refusal that no grant would have prevented.
pub const NO_GRANT: &str = "none";

const SCOPE_BYTES_MAX: usize = 256;

/// What a grant allows in its scope.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Everything.
    Full,
    /// Only reading. The grant starts with `read:`.
    Read,
    /// Only writing. The grant starts with `write:`.
    Write,
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 3] = [Self::Full, Self::Read, Self::Write];

    /// Splits a grant into its mode and the rest.
    fn split(text: &str) -> (Self, &str) {
        let after = |start, mode| Some((mode, text.strip_prefix(start)?));
        after("read:", Self::Read)
            .or_else(|| after("write:", Self::Write))
            .unwrap_or((Self::Full, text))
    }
}

/// A permission, written `NAME` or `NAME:SCOPE`. A name can start with a [`Mode`], so a lookup of a service's
/// plain name finds only full grants.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Grant {
    /// A service, one of its instances as `SERVICE@INSTANCE`, or an administrative right.
    pub name: String,
    /// The part of the service's data, if not all of it.
    pub scope: Option<String>,
}

/// Validates a scope.
type ScopeCheck = fn(&str) -> Result<(), String>;

/// A grant that a cluster can enforce.
#[derive(Clone, Copy, Debug)]
pub struct GrantKind {
    /// The name of the grant. `SERVICE@INSTANCE` stands for those of all instances of a service.
    pub name: &'static str,
    /// Checks a scope. Without it, the grant has no scopes.
    pub check_scope: Option<ScopeCheck>,
}

impl GrantKind {
    /// The grants that belong to no service.
    pub const ADMINISTRATIVE: [Self; 4] =
        [Self::whole(STATUS), Self::whole(BACKUP), Self::whole(MEMBERS), Self::whole(ADMIN)];

    /// A grant without scopes.
    pub const fn whole(name: &'static str) -> Self {
        Self { name, check_scope: None }
    }
}

impl Grant {
    /// The grant with this scope, or without one if the text cannot be a scope.
    pub fn narrowed(name: &str, scope: Option<&str>) -> Self {
        let scope = scope.filter(|scope| check_text(scope).is_ok());
        Self { name: name.into(), scope: scope.map(Into::into) }
    }

    /// What the grant allows in its scope.
    pub fn mode(&self) -> Mode {
        Mode::split(&self.name).0
    }

    /// The name without the mode.
    pub fn service(&self) -> &str {
        Mode::split(&self.name).1
    }

    /// The instance that the grant names, if it is for one of this service.
    pub fn instance_of(&self, service: &str) -> Option<&str> {
        self.service().strip_prefix(service)?.strip_prefix('@')
    }

    /// Refuses a grant that none of `kinds` can enforce.
    pub fn check(&self, kinds: &[GrantKind]) -> Result<(), String> {
        let mut name = self.name.clone();
        if let Some((service, instance)) = self.name.split_once('@') {
            check_name(instance).map_err(|cause| format!("cannot grant {name:?}: {cause}"))?;
            name = format!("{service}@INSTANCE");
        }
        let Some(kind) = kinds.iter().find(|kind| kind.name == name) else {
            let names: Vec<_> = kinds.iter().map(|kind| kind.name).collect();
            return Err(format!("there is no grant {:?}; use {}", self.name, names.join(", ")));
        };
        let checked = match (self.scope.as_deref(), kind.check_scope) {
            (None, _) => Ok(()),
            (Some(_), None) => Err(format!("`{}` has no scopes", kind.name)),
            (Some(scope), Some(check)) => check_text(scope).and_then(|()| check(scope)),
        };
        checked.map_err(|cause| format!("cannot grant {:?}: {cause}", self.to_string()))
    }
}

fn check_text(scope: &str) -> Result<(), String> {
    if scope.is_empty() || scope.len() > SCOPE_BYTES_MAX || scope.contains(char::is_control) {
        return Err(format!("a scope has 1 to {SCOPE_BYTES_MAX} bytes, and no control characters"));
    }
    Ok(())
}

impl From<&str> for Grant {
    fn from(text: &str) -> Self {
        match Mode::split(text).1.split_once(':') {
            Some((_, scope)) => {
                let name = &text[..text.len() - scope.len() - 1];
                Self { name: name.into(), scope: Some(scope.into()) }
            }
            None => Self { name: text.into(), scope: None },
        }
    }
}

impl From<String> for Grant {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<Grant> for String {
    fn from(grant: Grant) -> Self {
        grant.to_string()
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.name)?;
        self.scope.iter().try_for_each(|scope| write!(out, ":{scope}"))
    }
}

/// The part of a service that a user may use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scope {
    /// The whole service.
    All,
    /// Only these parts. There is at least one.
    Only(Vec<String>),
}

impl Scope {
    /// Whether the scope is the whole service, or has a part that `covers` accepts.
    pub fn allows(&self, covers: impl Fn(&str) -> bool) -> bool {
        match self {
            Self::All => true,
            Self::Only(parts) => parts.iter().any(|part| covers(part)),
        }
    }

    /// The parts, unless the scope is the whole service.
    pub fn into_parts(self) -> Option<Vec<String>> {
        match self {
            Self::All => None,
            Self::Only(parts) => Some(parts),
        }
    }

    /// Checks a scope that is a path in a tree.
    pub fn check_path(path: &str) -> Result<(), String> {
        let is_name = |name: &str| !matches!(name, "" | "." | "..");
        if path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_name)) {
            return Ok(());
        }
        Err("the scope must be a path such as `/app`; leave it out to grant all paths".into())
    }
}

/// Whether `path` is `top`, or lies under it.
pub fn is_below(path: &str, top: &str) -> bool {
    let rest = path.strip_prefix(top.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
