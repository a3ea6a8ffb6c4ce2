//! The names and values of extended attributes, as they appear in requests and replies.

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use quorate_contracts::{from_hex, hex};
use quorate_namespace::{Caller, Xattrs};

use crate::webhdfs::json::{object, reply};
use crate::webhdfs::request::{Result, invalid};
use crate::webhdfs::response::Response;

const PREFIXES: [&str; 5] = ["user", "trusted", "security", "system", "raw"];

/// Checks a name, and converts its prefix to lower case.
pub(crate) fn parse_name(text: &str) -> Result<String> {
    let (prefix, rest) = text.split_once('.').unwrap_or_default();
    let known = PREFIXES.iter().find(|known| known.eq_ignore_ascii_case(prefix));
    let why = "An XAttr name must be prefixed with user/trusted/security/system/raw, followed by a '.' and a name";
    match known {
        Some(known) if !rest.is_empty() => Ok(format!("{known}.{rest}")),
        _ => Err(invalid("xattr.name", why)),
    }
}

/// Decodes `"text"`, `0xHEX` or `0sBASE64`. Anything else stands for itself.
pub(crate) fn parse_value(text: &str) -> Result<Vec<u8>> {
    let unquoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let value = match text.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => from_hex(digits),
        Some(("0s" | "0S", digits)) => {
            BASE64_STANDARD_NO_PAD.decode(digits.trim_end_matches('=')).ok()
        }
        _ => Some(unquoted.unwrap_or(text).into()),
    };
    value.ok_or_else(|| {
        invalid("xattr.value", "Expected hexadecimal digits after 0x, or base64 after 0s.")
    })
}

/// Which attributes a reply shows, and how.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct XattrsReply {
    pub(crate) caller: Caller,
    /// If this is empty, the reply has all attributes that the caller may see.
    pub(crate) names: Vec<String>,
    /// `TEXT`, `HEX` or `BASE64`. Without an encoding, the reply has only names.
    pub(crate) encoding: Option<&'static str>,
}

impl XattrsReply {
    pub(crate) fn reply(&self, xattrs: &Xattrs) -> Response {
        let visible = xattrs.keys().filter(|name| self.caller.check_xattr(name).is_ok());
        let names = if self.names.is_empty() {
            Vec::from_iter(visible)
        } else {
            Vec::from_iter(&self.names)
        };
        let Some(encoding) = self.encoding else { return list(&names) };
        if !names.iter().all(|name| xattrs.contains_key(*name)) {
            let class = "org.apache.hadoop.hdfs.protocol.XAttrNotFoundException";
            return Response::exception(
                403,
                class,
                "At least one of the attributes provided was not found.",
            );
        }
        let pair =
            |name: &String| object!(name: name.clone(), value: encode(&xattrs[name], encoding));
        reply!(XAttrs: Vec::from_iter(names.into_iter().map(pair)))
    }
}

/// HDFS sends the list of names as a string that holds JSON.
fn list(names: &[&String]) -> Response {
    reply!(XAttrNames: serde_json::json!(names).to_string())
}

fn encode(value: &[u8], encoding: &str) -> String {
    match encoding {
        "HEX" => format!("0x{}", hex(value)),
        "BASE64" => format!("0s{}", BASE64_STANDARD.encode(value)),
        _ => format!("\"{}\"", String::from_utf8_lossy(value)),
    }
}
