//! The signed policy that says what a browser's form may upload.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde_json::Value;

use super::signing_keys::derive;
use super::v4::{Signer, split_credential};
use super::{Verifier, check_signature, v2};
use crate::checksums::from_base64;
use crate::dates;
use crate::error::{Error, Result, ensure, error};
use crate::host::AccessKey;

/// The fields of a form, by lowercase name.
pub(crate) type Fields = BTreeMap<String, String>;

/// The fields that a form may have without a matching condition in its policy, besides `x-ignore-*`.
const FREE: [&str; 4] = ["policy", "signature", "awsaccesskeyid", "x-amz-signature"];

fn invalid(why: &str) -> Error {
    error!(InvalidPolicyDocument, "The policy is not valid: {why}")
}

fn field<'a>(fields: &'a Fields, name: &str) -> Result<&'a str> {
    fields
        .get(name)
        .map(String::as_str)
        .ok_or_else(|| error!(InvalidArgument, "The form lacks the field {name}"))
}

struct Check<'a> {
    fields: &'a Fields,
    covered: BTreeSet<String>,
    lengths: RangeInclusive<u64>,
}

impl Check<'_> {
    fn condition(&mut self, condition: &Value) -> Result<()> {
        if let Some(pairs) = condition.as_object().filter(|pairs| !pairs.is_empty()) {
            return pairs.iter().try_for_each(|(name, value)| self.compare("eq", name, value));
        }
        match condition.as_array().map(Vec::as_slice) {
            Some([test, least, most]) if test == "content-length-range" => self.limit(least, most),
            Some([Value::String(test), Value::String(name), value]) => {
                self.compare(&test.to_ascii_lowercase(), name.trim_start_matches('$'), value)
            }
            _ => Err(invalid("a condition is malformed")),
        }
    }

    fn limit(&mut self, least: &Value, most: &Value) -> Result<()> {
        let number = |it: &Value| it.as_u64().or_else(|| it.as_str()?.parse().ok());
        let (least, most) =
            number(least).zip(number(most)).ok_or_else(|| invalid("a length is not a number"))?;
        self.lengths = least.max(*self.lengths.start())..=most.min(*self.lengths.end());
        Ok(())
    }

    fn compare(&mut self, test: &str, name: &str, value: &Value) -> Result<()> {
        let name = name.to_ascii_lowercase();
        let value = value.as_str().map_or_else(|| value.to_string(), Into::into);
        let actual = self.fields.get(&name).map_or("", String::as_str);
        let holds = match test {
            "eq" => actual == value,
            // Browsers use the last type of a list.
            "starts-with" if name == "content-type" => {
                actual.split(',').all(|kind| kind.trim_start().starts_with(&value))
            }
            "starts-with" => actual.starts_with(&value),
            _ => return Err(invalid("a condition has an unknown test")),
        };
        ensure!(holds, AccessDenied, "The field {name} does not meet the policy's condition");
        self.covered.insert(name);
        Ok(())
    }

    fn coverage(&self) -> Result<()> {
        let is_free = |name: &str| {
            FREE.contains(&name)
                || name.starts_with("x-ignore-")
                || name.starts_with("x-amz-checksum-")
        };
        let extra = self.fields.keys().find(|name| !is_free(name) && !self.covered.contains(*name));
        extra.map_or(Ok(()), |name| {
            Err(error!(AccessDenied, "The policy has no condition for the field {name}"))
        })
    }
}

impl Verifier<'_> {
    /// Returns the key that has signed the form's policy, and the lengths that the file may have.
    pub(crate) fn check_form(self, fields: &Fields) -> Result<(AccessKey, RangeInclusive<u64>)> {
        let key = self.signer_of(fields)?;
        let policy = from_base64(field(fields, "policy")?)
            .and_then(|it| serde_json::from_slice::<Value>(&it).ok());
        let policy = policy.ok_or_else(|| invalid("it is not JSON in base64"))?;
        let expires_ms = policy["expiration"]
            .as_str()
            .and_then(dates::parse_iso)
            .ok_or_else(|| invalid("it lacks an expiration"))?;
        ensure!(self.unix_ms < expires_ms, AccessDenied, "The policy has expired");
        let conditions =
            policy["conditions"].as_array().ok_or_else(|| invalid("it lacks conditions"))?;
        let mut check = Check { fields, covered: BTreeSet::new(), lengths: 0..=u64::MAX };
        conditions.iter().try_for_each(|condition| check.condition(condition))?;
        check.coverage().map(|()| (key, check.lengths))
    }

    fn signer_of(self, fields: &Fields) -> Result<AccessKey> {
        let policy = field(fields, "policy")?;
        let Some(credential) = fields.get("x-amz-credential") else {
            let signature = field(fields, "signature")?;
            let key = self.key(field(fields, "awsaccesskeyid")?)?;
            return check_signature(signature, [v2::sign(&key.secret, policy.as_bytes())])
                .map(|()| key);
        };
        let (id, scope) = split_credential(credential)
            .ok_or_else(|| error!(InvalidArgument, "The credential is malformed"))?;
        let key = self.key(id)?;
        check_signature(
            field(fields, "x-amz-signature")?,
            [Signer::new(derive(&key.secret, scope), "", scope).sign(policy)],
        )
        .map(|()| key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_content_type_of_a_list_must_have_the_prefix() {
        for (name, actual, holds) in [
            ("content-type", "image/png", true),
            ("content-type", "image/png, image/gif", true),
            ("content-type", "image/png,text/html", false),
            ("key", "image/a,b", true),
        ] {
            let fields = &Fields::from([(name.into(), actual.into())]);
            let mut check = Check { fields, covered: BTreeSet::new(), lengths: 0..=0 };
            assert_eq!(
                check.compare("starts-with", name, &"image/".into()).is_ok(),
                holds,
                "{actual}"
            );
        }
    }
}
