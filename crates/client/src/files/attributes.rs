//! Times, access control lists and extended attributes.

use std::collections::BTreeMap;

use quorate_contracts::{from_hex, hex};
use serde::Deserialize;

use super::error::{Error, Result};
use super::request::Request;
use super::transport::{Files, malformed};

/// The size limit for a value. It is sent in the URL, so a longer one would not reach the server.
const XATTR_BYTES_MAX: usize = 16 << 10;

impl Files {
    /// Sets the modification time and, if given, the access time, in milliseconds since the Unix epoch.
    pub fn set_times(&self, path: &str, modified_ms: u64, accessed_ms: Option<u64>) -> Result<()> {
        let request = Request::new("PUT", path, "SETTIMES").with("modificationtime", modified_ms);
        self.apply(request.with_some("accesstime", accessed_ms))
    }

    /// Returns the ACL entries that the mode cannot express, such as `user:ann:r-x`.
    pub fn acl(&self, path: &str) -> Result<Vec<String>> {
        self.query(Request::new("GET", path, "GETACLSTATUS"), "/AclStatus/entries")
    }

    /// Replaces the entries that [`Files::acl`] returns. The mask grants nothing until
    /// [`Files::set_permission`] sets it, as the group's bits.
    pub fn set_acl(&self, path: &str, entries: &[String]) -> Result<()> {
        self.apply(Request::new("PUT", path, "REMOVEACL"))?;
        if entries.is_empty() {
            return Ok(());
        }
        let mask = if entries.iter().all(|entry| entry.starts_with("default:")) {
            ""
        } else {
            ",mask::---"
        };
        self.apply(
            Request::new("PUT", path, "MODIFYACLENTRIES").with("aclspec", entries.join(",") + mask),
        )
    }

    /// Returns the extended attributes that the user may see, by name.
    pub fn xattrs(&self, path: &str) -> Result<BTreeMap<String, Vec<u8>>> {
        #[derive(Deserialize)]
        struct Xattr {
            name: String,
            value: String,
        }
        let request = Request::new("GET", path, "GETXATTRS").with("encoding", "HEX");
        let decode = |Xattr { name, value }| Some((name, from_hex(value.get(2..).unwrap_or(""))?));
        let all: Vec<Xattr> = self.query(request, "/XAttrs")?;
        all.into_iter()
            .map(decode)
            .collect::<Option<_>>()
            .ok_or_else(|| Error::Unreachable(malformed()))
    }

    /// Creates or replaces an extended attribute. The name must start with `user.` or `trusted.`.
    pub fn set_xattr(&self, path: &str, name: &str, value: &[u8]) -> Result<()> {
        if value.len() > XATTR_BYTES_MAX {
            return Err(Error::invalid(format!(
                "the attribute {name} has more than {XATTR_BYTES_MAX} bytes"
            )));
        }
        let digits = hex(value);
        let request = Request::new("PUT", path, "SETXATTR").with("flag", "CREATE,REPLACE");
        self.apply(request.with("xattr.name", name).with("xattr.value", format!("0x{digits}")))
    }
}
