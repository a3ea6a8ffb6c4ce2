//! A bucket's policy, in the language of Amazon's IAM. A policy with a feature that this server cannot
//! enforce is refused when a client stores it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::actions::FOREIGN;
use super::conditions::{Condition, matches};
use super::json::Json;
use super::{AccessRequest, Action};
use crate::error::{Result, ensure, error};

/// The size limit of a policy document, as in Amazon S3.
const DOCUMENT_BYTES_MAX: usize = 20 << 10;
const STATEMENTS_MAX: usize = 100;
const BUCKET_ARN: &str = "arn:aws:s3:::";
const USER_ARN: &str = "arn:aws:iam::";
const EVERYONE: &str = "*";
const LIST_BUCKETS: &str = "s3:listallmybuckets";

pub(crate) struct Policy {
    /// Identifies the document.
    pub(crate) digest: Bytes,
    /// The length of the document.
    pub(super) bytes: usize,
    statements: Vec<Statement>,
}

/// What a policy says about reading one object, over all possible requests.
#[derive(Clone, Copy, Default)]
pub(super) struct Reading {
    /// A bit for each statement that applies.
    pub(super) statements: u128,
    /// Whether it denies some clients.
    pub(super) may_close: bool,
    /// Whether it denies all anonymous clients.
    pub(super) closes: bool,
    /// Whether it allows some anonymous clients.
    pub(super) may_open: bool,
    /// Whether it allows all of them.
    pub(super) opens: bool,
}

/// What a policy belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Bucket,
    /// Its statements have no principal, and may be about any bucket, or about other services of AWS.
    Session,
}

struct Statement {
    subject: Subject,
    /// Whether its actions include `s3:ListAllMyBuckets`, which only a session's policy can decide.
    lists_buckets: bool,
    /// The `Sid`, or else the statement's position.
    name: String,
    allows: bool,
    /// Names of users, or [`EVERYONE`].
    principals: Listed,
    /// The bits of the actions.
    actions: u64,
    has_foreign_action: bool,
    /// Patterns for `BUCKET` and `BUCKET/KEY`.
    resources: Listed,
    conditions: Vec<Condition>,
}

/// The values of a field such as `Resource`, or of its opposite `NotResource`.
struct Listed {
    values: Vec<String>,
    is_negated: bool,
}

impl Listed {
    fn has(&self, is_meant: impl Fn(&str) -> bool) -> bool {
        self.values.iter().any(|value| is_meant(value)) != self.is_negated
    }

    /// Takes a field or its opposite out of a statement.
    fn take(
        fields: &mut BTreeMap<String, Json>,
        name: &str,
        parse: fn(Json) -> Result<Vec<String>>,
    ) -> Result<Self> {
        match (fields.remove(name), fields.remove(&format!("Not{name}"))) {
            (Some(values), None) => Ok(Self { values: parse(values)?, is_negated: false }),
            (None, Some(values)) => Ok(Self { values: parse(values)?, is_negated: true }),
            _ => Err(error!(MalformedPolicy, "A statement needs either {name} or Not{name}")),
        }
    }
}

/// Each user is an account of its own, so the account in the ARN of a user does not matter.
fn user_of(principal: &str) -> Option<&str> {
    let name = match principal.strip_prefix(USER_ARN) {
        Some(rest) => rest.strip_suffix(":root").or_else(|| Some(rest.split_once(":user/")?.1))?,
        None => principal,
    };
    let is_account = name.bytes().all(|byte| byte.is_ascii_digit());
    let is_name = !is_account && !name.contains(['*', '?', ':', '/']);
    (is_name || principal == EVERYONE).then_some(name)
}

fn principals(json: Json) -> Result<Vec<String>> {
    if matches!(&json, Json::Text(text) if text == EVERYONE) {
        return Ok(vec![EVERYONE.into()]);
    }
    let mut kinds = json.into_fields("A principal other than \"*\"")?;
    let users = match kinds.remove("AWS") {
        Some(users) if kinds.is_empty() => users,
        _ => return Err(error!(MalformedPolicy, "Only principals of the kind AWS are supported")),
    };
    let name = |text: String| {
        let name = user_of(&text).map(str::to_owned);
        name.ok_or_else(|| {
            error!(MalformedPolicy, "The principal {text} is not * or {USER_ARN}:user/NAME")
        })
    };
    users.into_texts("Principal")?.into_iter().map(name).collect()
}

fn resource(text: String) -> Result<String> {
    let pattern = text.strip_prefix(BUCKET_ARN).or((text == "*").then_some("*")).map(str::to_owned);
    pattern.ok_or_else(|| {
        error!(MalformedPolicy, "The resource {text} does not start with {BUCKET_ARN}")
    })
}

fn resources(json: Json) -> Result<Vec<String>> {
    json.into_texts("Resource")?.into_iter().map(resource).collect()
}

/// Leaves out the resources of other services, which no request here is about.
fn own_resources(json: Json) -> Result<Vec<String>> {
    let is_foreign = |text: &String| {
        text.starts_with("arn:") && text.split(':').nth(2).is_some_and(|it| it != "s3" && it != "*")
    };
    json.into_texts("Resource")?.into_iter().filter(|it| !is_foreign(it)).map(resource).collect()
}

/// The part of a resource pattern that must match the bucket's name. A `*` can match both the rest of that
/// name and the start of a key.
fn bucket_part(pattern: &str) -> &str {
    let head = pattern.split_inclusive('*').next().unwrap_or_default();
    head.split('/').next().unwrap_or_default()
}

/// Returns the bit set of a statement's actions, and whether the statement also names an action in `FOREIGN`.
/// Such an action is ignored if that can only grant less access. Otherwise the statement is refused, because
/// the author may mean to forbid a request that counts as a different action here.
fn actions(listed: &Listed, allows: bool) -> Result<(u64, bool)> {
    let full_name = |name: &str| format!("s3:{name}").to_ascii_lowercase();
    let names = Vec::from_iter(Action::ALL.iter().map(|it| (it.bit(), full_name(it.name()))));
    let (mut all, mut has_foreign) = (0, false);
    for text in &listed.values {
        let pattern = text.to_ascii_lowercase();
        let bits: u64 =
            names.iter().filter(|(_, name)| matches(&pattern, name)).map(|(bit, _)| bit).sum();
        if bits == 0 {
            let is_foreign = FOREIGN.split(' ').any(|name| matches(&pattern, &full_name(name)));
            ensure!(is_foreign, MalformedPolicy, "The action {text} is unknown");
            ensure!(
                allows != listed.is_negated,
                MalformedPolicy,
                "The action {text} is not supported, so it cannot be denied or left out of an Allow"
            );
            has_foreign = true;
        }
        all |= bits;
    }
    Ok((if listed.is_negated { !all } else { all }, has_foreign))
}

fn check_all_taken(fields: &BTreeMap<String, Json>, parent: &str) -> Result<()> {
    fields
        .keys()
        .next()
        .map_or(Ok(()), |name| Err(error!(MalformedPolicy, "{name} in {parent} is unknown")))
}

impl Statement {
    fn parse(subject: Subject, position: usize, json: Json) -> Result<Self> {
        let mut fields = json.into_fields("A statement")?;
        let id = fields.remove("Sid").map(|it| it.into_text("Sid")).transpose()?;
        let allows = match fields.remove("Effect") {
            Some(Json::Text(effect)) if effect == "Allow" || effect == "Deny" => effect == "Allow",
            _ => return Err(error!(MalformedPolicy, "Effect must be Allow or Deny")),
        };
        let mut listed = Listed::take(&mut fields, "Action", |it| it.into_texts("Action"))?;
        let lists_buckets = listed.has(|it| matches(&it.to_ascii_lowercase(), LIST_BUCKETS));
        let is_of_session = subject == Subject::Session;
        if is_of_session {
            let is_foreign = |name: &str| {
                name.split_once(':').is_some_and(|(service, _)| !matches(service, "s3"))
            };
            listed.values.retain(|it| {
                !is_foreign(&it.to_ascii_lowercase()) && !it.eq_ignore_ascii_case(LIST_BUCKETS)
            });
        }
        let (actions, has_foreign_action) = actions(&listed, allows)?;
        let statement = Self {
            name: id.filter(|it| !it.is_empty()).unwrap_or_else(|| position.to_string()),
            allows,
            subject,
            lists_buckets,
            principals: match is_of_session {
                true => Listed { values: vec![EVERYONE.into()], is_negated: false },
                false => Listed::take(&mut fields, "Principal", principals)?,
            },
            actions,
            has_foreign_action,
            resources: Listed::take(
                &mut fields,
                "Resource",
                if is_of_session { own_resources } else { resources },
            )?,
            conditions: fields
                .remove("Condition")
                .map(Condition::parse_all)
                .transpose()?
                .unwrap_or_default(),
        };
        ensure!(
            !(allows && statement.principals.is_negated),
            MalformedPolicy,
            "NotPrincipal needs the effect Deny"
        );
        check_all_taken(&fields, "a statement").map(|()| statement)
    }

    /// Whether the statement applies to a resource in this bucket. Patterns had to name their own bucket when
    /// they were stored, so a different name means that the bucket was renamed. After a rename, a `Deny`
    /// still applies to the same keys, and an `Allow` applies only if it also matches the new name.
    fn covers(&self, bucket: &str, resource: &str) -> bool {
        if self.subject == Subject::Session {
            return self.resources.has(|pattern| matches(pattern, resource));
        }
        let under_former_name = |pattern: &str| match bucket_part(pattern) {
            name if matches(name, bucket) => matches(pattern, resource),
            name => {
                matches(pattern, &[name.trim_end_matches('*'), &resource[bucket.len()..]].concat())
            }
        };
        self.resources.has(under_former_name)
            && (!self.allows || self.resources.has(|pattern| matches(pattern, resource)))
    }

    fn is_about_reading(&self) -> bool {
        self.actions & (Action::GetObject.bit() | Action::GetObjectVersion.bit()) != 0
    }

    /// Whether it can keep a client that uses TLS from reading.
    fn may_close(&self) -> bool {
        !self.allows
            && self.is_about_reading()
            && self.conditions.iter().all(|it| it.holds_with_tls() != Some(false))
    }

    /// Whether one of the actions fits one of the resources, which must all be in this bucket.
    fn has_effect_in(&self, bucket: &str) -> bool {
        let Listed { values, is_negated } = &self.resources;
        let names_bucket = self.resources.has(|pattern| matches(pattern, bucket));
        let has_key = |pattern: &str| pattern.split_once('/').is_some_and(|it| !it.1.is_empty());
        let names_objects = *is_negated || values.iter().any(|it| it.contains('*') || has_key(it));
        let mut actions = Action::ALL.iter().filter(|action| self.actions & action.bit() != 0);
        actions.any(|action| if action.is_on_object() { names_objects } else { names_bucket })
    }

    fn is_public(&self) -> bool {
        self.allows
            && self.principals.has(|it| it == EVERYONE)
            && !self.conditions.iter().any(Condition::names_clients)
    }
}

/// Refuses a document that no bucket of this name could have as its policy.
pub fn check_policy(bucket: &str, document: &str) -> Result<()> {
    Policy::parse(document.as_bytes())?.check_bucket(bucket)
}

impl Policy {
    pub(crate) fn parse(document: &[u8]) -> Result<Self> {
        Self::parse_for(Subject::Bucket, document)
    }

    /// Whether a session with this policy may list all buckets. In doubt, it may not.
    pub(super) fn may_list_buckets(&self) -> bool {
        let about_it =
            || self.statements.iter().filter(|it| it.lists_buckets && it.covers("", "*"));
        about_it().all(|it| it.allows) && about_it().any(|it| it.conditions.is_empty())
    }

    pub(super) fn parse_for(subject: Subject, document: &[u8]) -> Result<Self> {
        let bytes = document.len();
        ensure!(
            bytes <= DOCUMENT_BYTES_MAX,
            MalformedPolicy,
            "A policy has at most {DOCUMENT_BYTES_MAX} bytes"
        );
        let mut fields = Json::parse(document)?.into_fields("A policy")?;
        fields.remove("Id").map(|it| it.into_text("Id")).transpose()?;
        let version = fields.remove("Version").map(|it| it.into_text("Version")).transpose()?;
        let is_known = matches!(version.as_deref(), None | Some("2012-10-17" | "2008-10-17"));
        ensure!(is_known, MalformedPolicy, "Version must be 2012-10-17");
        let all = fields
            .remove("Statement")
            .ok_or_else(|| error!(MalformedPolicy, "The policy lacks Statement"))?;
        check_all_taken(&fields, "the policy")?;
        let all = all.into_list("Statement")?;
        ensure!(
            all.len() <= STATEMENTS_MAX,
            MalformedPolicy,
            "A policy has at most {STATEMENTS_MAX} statements"
        );
        let statements = (1..)
            .zip(all)
            .map(|(at, it)| Statement::parse(subject, at, it))
            .collect::<Result<_>>()?;
        let digest = ring::digest::digest(&ring::digest::SHA256, document);
        Ok(Self { digest: Bytes::copy_from_slice(&digest.as_ref()[..16]), bytes, statements })
    }

    /// Reads a stored document. One that cannot be read denies everything.
    pub(crate) fn load(digest: Bytes, document: &[u8]) -> Self {
        let anything = || Listed { values: Vec::new(), is_negated: true };
        let unreadable = |_| {
            let name = "(the policy cannot be read)".into();
            vec![Statement {
                subject: Subject::Bucket,
                lists_buckets: false,
                name,
                allows: false,
                principals: anything(),
                actions: u64::MAX,
                has_foreign_action: false,
                resources: anything(),
                conditions: Vec::new(),
            }]
        };
        let statements = Self::parse(document).map_or_else(unreadable, |policy| policy.statements);
        Self { digest, bytes: document.len(), statements }
    }

    /// Refuses a new policy with a resource or a denial that could have no effect in its bucket.
    pub(crate) fn check_bucket(&self, bucket: &str) -> Result<()> {
        for pattern in self.statements.iter().flat_map(|it| &it.resources.values) {
            ensure!(
                matches(bucket_part(pattern), bucket),
                MalformedPolicy,
                "The resource {BUCKET_ARN}{pattern} is not in this bucket"
            );
        }
        // Check only denials. An `Allow` without effect is harmless, and Ceph's tests expect it to be
        // accepted.
        for statement in self.statements.iter().filter(|it| !it.allows) {
            ensure!(
                statement.has_effect_in(bucket),
                MalformedPolicy,
                "Action does not apply to any resource(s) in statement {}: the bucket is {BUCKET_ARN}{bucket}, \
                 and its objects are {BUCKET_ARN}{bucket}/*",
                statement.name
            );
        }
        Ok(())
    }

    /// Whether it allows something to clients that it names neither by user nor by network.
    pub(crate) fn is_public(&self) -> bool {
        self.statements.iter().any(Statement::is_public)
    }

    /// Whether it names an action that no request takes here. Version 0.2.0 cannot read such a policy.
    pub(crate) fn has_foreign_action(&self) -> bool {
        self.statements.iter().any(|it| it.has_foreign_action)
    }

    /// Whether an answer can depend on the tags of an existing object.
    pub(crate) fn reads_tags(&self) -> bool {
        self.statements.iter().flat_map(|it| &it.conditions).any(Condition::reads_tags)
    }

    /// Whether it can keep some client from reading some object.
    pub(super) fn may_close(&self) -> bool {
        self.statements.iter().any(Statement::may_close)
    }

    pub(super) fn reading(&self, bucket: &str, key: &str) -> Reading {
        const { assert!(STATEMENTS_MAX <= 128) };
        let resource = [bucket, "/", key].concat();
        let mut reading = Reading::default();
        let all = self.statements.iter().enumerate();
        for (at, it) in all.filter(|(_, it)| it.is_about_reading() && it.covers(bucket, &resource))
        {
            let has_anonymous = it.principals.has(|name| name == EVERYONE);
            let is_certain = has_anonymous && it.actions & Action::GetObject.bit() != 0;
            reading.statements |= 1 << at;
            reading.may_close |= it.may_close();
            reading.closes |= !it.allows && is_certain && it.conditions.is_empty();
            reading.may_open |= it.allows && has_anonymous;
            reading.opens |= it.allows
                && is_certain
                && it.conditions.iter().all(|it| it.holds_with_tls().is_some());
        }
        reading
    }

    /// The name of the first statement that denies a request.
    pub(super) fn denial(&self, question: &AccessRequest<'_>) -> Option<&str> {
        self.find(false, question).map(|statement| &*statement.name)
    }

    pub(super) fn allows(&self, question: &AccessRequest<'_>) -> bool {
        self.find(true, question).is_some()
    }

    fn find(&self, allows: bool, question: &AccessRequest<'_>) -> Option<&Statement> {
        let AccessRequest { action, bucket, key, client, .. } = question;
        let user = client.key.map(|key| key.user.as_str());
        let resource =
            if action.is_on_object() { [bucket, "/", key].concat() } else { (*bucket).into() };
        self.statements.iter().find(|statement| {
            statement.allows == allows
                && statement.actions & action.bit() != 0
                && statement.principals.has(|name| name == EVERYONE || Some(name) == user)
                && statement.covers(bucket, &resource)
                && statement.conditions.iter().all(|condition| condition.holds(question))
        })
    }
}
