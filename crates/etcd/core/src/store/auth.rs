//! Users, roles and permissions.
//!
//! Passwords are hashed before they reach this module. Each change to a user or role increments the
//! auth revision. If a token was issued at an older revision, the caller must authenticate again.
//! This ensures that checks always use the current permissions.

mod records;

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use quorate_contracts::{Malformed, WireReader, WireWriter};

use super::mix;
use crate::command::{AuthChange, Caller};
use crate::messages::authpb::Permission;
use crate::messages::authpb::permission::Type;
use crate::{KeyRange, Refusal};

/// The name of the superuser and its role.
pub const ROOT: &str = "root";

/// The authentication and authorization state.
#[derive(Debug)]
pub struct Auth {
    enabled: bool,
    revision: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Vec<Permission>>,
    digest: u64,
    /// The size of the encoding, or 0 in the initial state.
    encoded_bytes: u64,
}

#[derive(Debug, Default)]
struct User {
    /// The hash of the user's password. If the hash is empty, every password is rejected.
    password_hash: String,
    roles: BTreeSet<String>,
}

/// A type of access to keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Read access.
    Read,
    /// Write access.
    Write,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            enabled: false,
            revision: 1,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            digest: 0,
            encoded_bytes: 0,
        }
    }
}

impl Auth {
    /// Whether authentication is enabled.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// The auth revision, which counts changes to users and roles.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns a user's password hash, or an error if the user cannot authenticate.
    pub fn password_hash(&self, user: &str) -> Result<&str, Refusal> {
        if !self.enabled {
            return Err(Refusal::AuthNotEnabled);
        }
        let user = self.users.get(user).ok_or(Refusal::AuthFailed)?;
        if user.password_hash.is_empty() {
            Err(Refusal::NoPasswordUser)
        } else {
            Ok(&user.password_hash)
        }
    }

    /// All users.
    pub fn users(&self) -> Vec<String> {
        self.users.keys().cloned().collect()
    }

    /// All roles.
    pub fn roles(&self) -> Vec<String> {
        self.roles.keys().cloned().collect()
    }

    /// The roles of a user.
    pub fn roles_of(&self, user: &str) -> Result<Vec<String>, Refusal> {
        let user = self.users.get(user).ok_or(Refusal::UserNotFound)?;
        Ok(user.roles.iter().cloned().collect())
    }

    /// A role's permissions.
    pub fn permissions_of(&self, role: &str) -> Result<Vec<Permission>, Refusal> {
        if role == ROOT && self.roles.contains_key(role) {
            let everything = Permission {
                perm_type: Type::Readwrite.into(),
                range_end: vec![0].into(),
                ..Default::default()
            };
            return Ok(vec![everything]);
        }
        self.roles.get(role).cloned().ok_or(Refusal::RoleNotFound)
    }

    /// Checks that the caller has the given access to every key in a range.
    pub fn check(
        &self,
        caller: Option<&Caller>,
        range: KeyRange<'_>,
        access: Access,
    ) -> Result<(), Refusal> {
        if !self.enabled {
            return Ok(());
        }
        let user = self.user(caller)?.ok_or(Refusal::PermissionDenied)?;
        if user.roles.contains(ROOT) || self.may(user, range, access) {
            Ok(())
        } else {
            Err(Refusal::PermissionDenied)
        }
    }

    /// Rejects anonymous callers if authentication is enabled.
    pub fn check_known(&self, caller: Option<&Caller>) -> Result<(), Refusal> {
        let known = caller.is_some_and(|caller| !caller.user.is_empty());
        if known || !self.enabled { Ok(()) } else { Err(Refusal::UserEmpty) }
    }

    /// Checks that the caller is an administrator.
    pub fn check_admin(&self, caller: Option<&Caller>) -> Result<(), Refusal> {
        if !self.enabled {
            return Ok(());
        }
        let user = self.user(caller)?.ok_or(Refusal::UserNotFound)?;
        if user.roles.contains(ROOT) { Ok(()) } else { Err(Refusal::PermissionDenied) }
    }

    /// Looks up the calling user. The result can be `None`, because a certificate or signed token
    /// may name a user that does not exist.
    fn user(&self, caller: Option<&Caller>) -> Result<Option<&User>, Refusal> {
        let caller = caller.filter(|caller| !caller.user.is_empty()).ok_or(Refusal::UserEmpty)?;
        if caller.auth_revision < self.revision {
            return Err(Refusal::AuthOldRevision);
        }
        Ok(self.users.get(&caller.user))
    }

    /// Whether the combined permissions of a user's roles cover a range.
    fn may(&self, user: &User, range: KeyRange<'_>, access: Access) -> bool {
        let permissions = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let mut ranges: Vec<KeyRange<'_>> = permissions
            .filter(|permission| allows(permission.perm_type(), access))
            .map(|permission| KeyRange::of(&permission.key, &permission.range_end))
            .collect();
        ranges.sort();
        covered(&ranges, range)
    }

    pub(super) fn change(
        &mut self,
        caller: Option<&Caller>,
        change: &AuthChange,
    ) -> Result<(), Refusal> {
        if !matches!(change, AuthChange::Enable(_)) {
            self.check_admin(caller)?;
        }
        let changed = self.perform(change)?;
        if changed {
            self.revision += 1;
            self.recompute_digest();
        }
        Ok(())
    }

    /// Applies a change and returns whether it modified anything.
    fn perform(&mut self, change: &AuthChange) -> Result<bool, Refusal> {
        match change {
            AuthChange::Enable(_) => self.enable(),
            AuthChange::Disable(_) => Ok(std::mem::replace(&mut self.enabled, false)),
            AuthChange::UserAdd(r) => self.add_user(&r.name, &r.hashed_password),
            AuthChange::UserDelete(r) => self.delete_user(&r.name),
            AuthChange::UserChangePassword(r) => self.change_password(&r.name, &r.hashed_password),
            AuthChange::UserGrantRole(r) => self.grant_role(&r.user, &r.role),
            AuthChange::UserRevokeRole(r) => self.revoke_role(&r.name, &r.role),
            AuthChange::RoleAdd(r) => self.add_role(&r.name),
            AuthChange::RoleDelete(r) => self.delete_role(&r.role),
            AuthChange::RoleGrantPermission(r) => self.grant_permission(&r.name, r.perm.as_ref()),
            AuthChange::RoleRevokePermission(r) => {
                self.revoke_permission(&r.role, &r.key, &r.range_end)
            }
        }
    }

    fn enable(&mut self) -> Result<bool, Refusal> {
        if self.enabled {
            return Ok(false);
        }
        let root = self.users.get(ROOT).ok_or(Refusal::RootUserNotExist)?;
        if !root.roles.contains(ROOT) {
            return Err(Refusal::RootRoleNotExist);
        }
        self.enabled = true;
        Ok(true)
    }

    fn add_user(&mut self, name: &str, password_hash: &str) -> Result<bool, Refusal> {
        if name.is_empty() {
            return Err(Refusal::UserEmpty);
        }
        if self.users.contains_key(name) {
            return Err(Refusal::UserAlreadyExists);
        }
        let user = User { password_hash: password_hash.to_string(), ..User::default() };
        self.users.insert(name.to_string(), user);
        Ok(true)
    }

    fn delete_user(&mut self, name: &str) -> Result<bool, Refusal> {
        if self.enabled && name == ROOT {
            return Err(Refusal::InvalidAuthManagement);
        }
        self.users.remove(name).map(|_| true).ok_or(Refusal::UserNotFound)
    }

    fn change_password(&mut self, name: &str, password_hash: &str) -> Result<bool, Refusal> {
        let user = self.users.get_mut(name).ok_or(Refusal::UserNotFound)?;
        user.password_hash = password_hash.to_string();
        Ok(true)
    }

    fn grant_role(&mut self, user: &str, role: &str) -> Result<bool, Refusal> {
        let user = self.users.get_mut(user).ok_or(Refusal::UserNotFound)?;
        if role != ROOT && !self.roles.contains_key(role) {
            return Err(Refusal::RoleNotFound);
        }
        Ok(user.roles.insert(role.to_string()))
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<bool, Refusal> {
        if self.enabled && name == ROOT && role == ROOT {
            return Err(Refusal::InvalidAuthManagement);
        }
        let user = self.users.get_mut(name).ok_or(Refusal::UserNotFound)?;
        if user.roles.remove(role) { Ok(true) } else { Err(Refusal::RoleNotGranted) }
    }

    fn add_role(&mut self, name: &str) -> Result<bool, Refusal> {
        if name.is_empty() {
            return Err(Refusal::RoleEmpty);
        }
        if self.roles.contains_key(name) {
            return Err(Refusal::RoleAlreadyExists);
        }
        self.roles.insert(name.to_string(), Vec::new());
        Ok(true)
    }

    fn delete_role(&mut self, name: &str) -> Result<bool, Refusal> {
        if self.enabled && name == ROOT {
            return Err(Refusal::InvalidAuthManagement);
        }
        self.roles.remove(name).ok_or(Refusal::RoleNotFound)?;
        for user in self.users.values_mut() {
            user.roles.remove(name);
        }
        Ok(true)
    }

    fn grant_permission(
        &mut self,
        role: &str,
        permission: Option<&Permission>,
    ) -> Result<bool, Refusal> {
        let permission = permission.ok_or(Refusal::PermissionNotGiven)?;
        let permissions = self.roles.get_mut(role).ok_or(Refusal::RoleNotFound)?;
        let same =
            |p: &&mut Permission| p.key == permission.key && p.range_end == permission.range_end;
        match permissions.iter_mut().find(same) {
            Some(known) => known.perm_type = permission.perm_type,
            None => permissions.push(permission.clone()),
        }
        permissions.sort_by(|a, b| (&a.key, &a.range_end).cmp(&(&b.key, &b.range_end)));
        Ok(true)
    }

    fn revoke_permission(
        &mut self,
        role: &str,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<bool, Refusal> {
        let permissions = self.roles.get_mut(role).ok_or(Refusal::RoleNotFound)?;
        let before = permissions.len();
        permissions.retain(|p| p.key != key || p.range_end != range_end);
        if permissions.len() < before { Ok(true) } else { Err(Refusal::PermissionNotGranted) }
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    /// Recomputes the digest. Does nothing in the initial state (auth revision 1).
    fn recompute_digest(&mut self) {
        if self.revision > 1 {
            let bytes = self.to_bytes();
            self.digest = mix(u64::from(crc32c::crc32c(&bytes)));
            self.encoded_bytes = bytes.len() as u64;
        }
    }

    pub(crate) fn encoded_bytes(&self) -> u64 {
        self.encoded_bytes
    }

    /// The work, in keys, of one permission check for a caller. It is part of a command's cost, so
    /// it must never change.
    pub(super) fn check_work(&self, caller: Option<&Caller>) -> u64 {
        if !self.enabled {
            return 0;
        }
        let user = caller.and_then(|it| self.users.get(&it.user));
        let Some(user) = user.filter(|user| !user.roles.contains(ROOT)) else { return 0 };
        let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
        roles.map(|permissions| 1 + permissions.len() as u64 / 4).sum()
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut out = WireWriter::default();
        self.encode(&mut out);
        out.finish().to_vec()
    }

    pub(super) fn encode(&self, out: &mut WireWriter) {
        out.bool(self.enabled);
        out.u64(self.revision);
        out.u32(self.users.len() as u32);
        for (name, user) in &self.users {
            out.bytes(name.as_bytes());
            out.bytes(user.password_hash.as_bytes());
            out.u32(user.roles.len() as u32);
            user.roles.iter().for_each(|role| out.bytes(role.as_bytes()));
        }
        out.u32(self.roles.len() as u32);
        for (name, permissions) in &self.roles {
            out.bytes(name.as_bytes());
            out.u32(permissions.len() as u32);
            permissions.iter().for_each(|permission| out.bytes(&permission.encode_to_vec()));
        }
    }

    pub(super) fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut auth = Self { enabled: input.bool()?, revision: input.u64()?, ..Self::default() };
        for _ in 0..input.count(12)? {
            let name = input.str()?.to_string();
            let password_hash = input.str()?.to_string();
            let roles = (0..input.count(4)?)
                .map(|_| input.str().map(str::to_string))
                .collect::<Result<_, _>>()?;
            auth.users.insert(name, User { password_hash, roles });
        }
        for _ in 0..input.count(8)? {
            let name = input.str()?.to_string();
            let permissions =
                (0..input.count(4)?).map(|_| decode_permission(input)).collect::<Result<_, _>>()?;
            auth.roles.insert(name, permissions);
        }
        auth.recompute_digest();
        Ok(auth)
    }
}

fn decode_permission(input: &mut WireReader<'_>) -> Result<Permission, Malformed> {
    Permission::decode(input.bytes()?).map_err(|_| Malformed("a permission that is not protobuf"))
}

fn allows(kind: Type, access: Access) -> bool {
    match access {
        Access::Read => kind != Type::Write,
        Access::Write => kind != Type::Read,
    }
}

/// Whether the union of `ranges` covers `wanted`. The ranges must be sorted by their start keys.
fn covered(ranges: &[KeyRange<'_>], wanted: KeyRange<'_>) -> bool {
    if ranges.iter().any(|range| range.covers(&wanted)) {
        return true;
    }
    // Sweep from left to right, advancing `start` past each range that covers it.
    let mut start = wanted.start.to_vec();
    for range in ranges.iter().filter(|range| range.end != crate::RangeEnd::Single) {
        let rest = KeyRange { start: &start, end: wanted.end };
        if range.covers(&rest) {
            return true;
        }
        if let (true, crate::RangeEnd::Before(end)) = (range.start <= &start[..], range.end)
            && end > &start[..]
        {
            start = end.to_vec();
        }
    }
    false
}
