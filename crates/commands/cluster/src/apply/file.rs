//! Parses the file of `quorate apply`, and runs the checks that do not need the cluster. Error messages never
//! quote a value that could be a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::units::parse_size;
use quorate_namespace::objects::is_bucket_name;
use quorate_runtime::cluster::users::{Grant, GrantKind, check_access_key, check_name};
use quorate_server::{RedisOptions, WEB};
use serde::Deserialize;
use serde_json::json;
use toml::Spanned;

use crate::instance::DEFAULT;

const VARIABLE: &str = "QUORATE_APPLY";
const FILE_BYTES_MAX: u64 = 1 << 20;

type Table<T> = BTreeMap<Spanned<String>, T>;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Text {
    credentials: Option<PathBuf>,
    buckets: Table<BucketText>,
    redis: Table<InstanceText>,
    issuers: Table<super::issuers::IssuerText>,
    users: Table<UserText>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct BucketText {
    versioning: Option<bool>,
    policy: Option<Spanned<PolicyText>>,
    cors: Option<Vec<CorsText>>,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "a policy is \"public-read\", \"none\", JSON text or { file = \"PATH\" }"
)]
enum PolicyText {
    Given(String),
    Elsewhere(Secret),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CorsText {
    origins: Vec<String>,
    methods: Vec<String>,
    #[serde(default)]
    headers: Vec<String>,
    #[serde(default)]
    expose_headers: Vec<String>,
    max_age_seconds: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct InstanceText {
    maxmemory: Option<Spanned<toml::Value>>,
    policy: Option<Spanned<String>>,
    durability: Option<Spanned<String>>,
    replicas: Option<u32>,
    shards: Option<usize>,
    port: Option<u16>,
    password: Option<Secret>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct UserText {
    grants: Vec<Spanned<String>>,
    keys: Table<Secret>,
    trust: Vec<Spanned<super::issuers::Rule>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "{ file = \"PATH\" } or { env = \"NAME\" }")]
struct Secret {
    file: Option<PathBuf>,
    env: Option<String>,
}

/// Something that the file declares.
pub(super) struct Entry<T> {
    pub(super) name: String,
    pub(super) line: usize,
    pub(super) value: T,
}

/// A bucket's settings. One that is `None` stays as it is, and an empty document removes it.
pub(super) struct Bucket {
    pub(super) versioning: Option<bool>,
    pub(super) policy: Option<String>,
    pub(super) cors: Option<String>,
}

pub(super) struct User {
    pub(super) grants: Vec<Grant>,
    /// Each key's secret, by its id.
    pub(super) keys: BTreeMap<String, String>,
    pub(super) trust: Vec<super::issuers::Rule>,
}

#[derive(Default)]
pub(crate) struct Declaration {
    source: String,
    pub(super) credentials: Option<PathBuf>,
    pub(super) buckets: Vec<Entry<Bucket>>,
    pub(super) instances: Vec<Entry<RedisOptions>>,
    pub(super) issuers: Vec<Entry<quorate_management::api::sessions::IssuerRequest>>,
    pub(super) users: Vec<Entry<User>>,
}

/// An error message, and the offset in the file that it refers to.
struct Mistake(usize, String);

fn at<T, E: Display>(place: &Spanned<T>) -> impl Fn(E) -> Mistake {
    |cause| Mistake(place.span().start, cause.to_string())
}

fn read_text(path: &Path) -> Result<String, String> {
    quorate_bulk::text::read_at_most(path, FILE_BYTES_MAX).map_err(|error| error.to_string())
}

impl Secret {
    fn read(&self, directory: &Path) -> Result<String, String> {
        let text = match (&self.file, &self.env) {
            (Some(file), None) => read_text(&directory.join(file))
                .map_err(|cause| format!("{}: {cause}", file.display()))?,
            (None, Some(name)) => {
                let value = std::env::var(name).map_err(|_| format!("{name} is not set"))?;
                quorate_bulk::text::decode(value.into())
                    .map_err(|cause| format!("{name}: {cause}"))?
            }
            _ => return Err("a secret needs either `file` or `env`".into()),
        };
        Ok(text.trim().into())
    }
}

impl BucketText {
    fn bucket(&self, name: &Spanned<String>, directory: &Path) -> Result<Bucket, Mistake> {
        let policy = self
            .policy
            .as_ref()
            .map(|policy| policy.get_ref().document(name.get_ref(), directory).map_err(at(policy)));
        let cors = self.cors.as_deref().map(|rules| match rules {
            [] => Ok(String::new()),
            _ => quorate_s3::cors_document(&Vec::from_iter(rules.iter().map(CorsText::elements)))
                .map_err(|error| at(name)(format!("in `cors`: {}", error.message))),
        });
        Ok(Bucket {
            versioning: self.versioning,
            policy: policy.transpose()?,
            cors: cors.transpose()?,
        })
    }
}

impl PolicyText {
    fn document(&self, bucket: &str, directory: &Path) -> Result<String, String> {
        let document = match self {
            Self::Given(text) if text == "none" => return Ok(String::new()),
            Self::Given(text) if text == "public-read" => {
                let statement = json!({
                    "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
                    "Resource": format!("arn:aws:s3:::{bucket}/*"),
                });
                json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
            }
            Self::Given(text) if text.trim_start().starts_with('{') => text.clone(),
            Self::Given(_) => return Err("a policy's text is public-read, none or JSON".into()),
            Self::Elsewhere(place) => place.read(directory)?,
        };
        quorate_s3::check_policy(bucket, &document).map_err(|error| error.message)?;
        Ok(document)
    }
}

impl CorsText {
    fn elements(&self) -> Vec<(&str, String)> {
        let lists = [
            ("AllowedOrigin", &self.origins),
            ("AllowedMethod", &self.methods),
            ("AllowedHeader", &self.headers),
            ("ExposeHeader", &self.expose_headers),
        ];
        let texts =
            lists.into_iter().flat_map(|(name, all)| all.iter().map(move |it| (name, it.clone())));
        texts.chain(self.max_age_seconds.map(|it| ("MaxAgeSeconds", it.to_string()))).collect()
    }
}

impl InstanceText {
    fn options(&self, name: &Spanned<String>, directory: &Path) -> Result<RedisOptions, Mistake> {
        let Self { replicas, shards, port, .. } = *self;
        let mut options = RedisOptions { replicas, shards, port, ..Default::default() };
        if let Some(size) = &self.maxmemory {
            let text = size.get_ref().as_str().map_or(size.get_ref().to_string(), String::from);
            options.maxmemory = Some(parse_size(&text).map_err(at(size))?);
        }
        if let Some(text) = &self.durability {
            let parsed = serde_json::from_value(json!(text.get_ref().to_lowercase()));
            options.durability = parsed.map_err(at(text))?;
        }
        let password = self.password.as_ref().map(|secret| secret.read(directory));
        options.password = password.transpose().map_err(at(name))?;
        if name.get_ref() != DEFAULT {
            options.check(name.get_ref()).map_err(at(name))?;
        } else if options.password.is_some() {
            return Err(at(name)("`default` has the password from `password_file` of `[redis]`"));
        } else {
            options.check_values().map_err(at(name))?;
        }
        if let Some(policy) = &self.policy {
            options.policy = Some(policy.get_ref().to_lowercase());
            options.check_values().map_err(at(policy))?;
        }
        Ok(options)
    }
}

impl UserText {
    fn user(&self, directory: &Path, ids: &mut BTreeSet<String>) -> Result<User, Mistake> {
        let of_services = WEB.iter().flat_map(|web| web.grants.iter().copied());
        let kinds = Vec::from_iter(of_services.chain(GrantKind::ADMINISTRATIVE));
        let mut user = User { grants: Vec::new(), keys: BTreeMap::new(), trust: Vec::new() };
        for rule in &self.trust {
            rule.get_ref().check().map_err(at(rule))?;
            user.trust.push(rule.get_ref().clone());
        }
        for text in &self.grants {
            let grant = Grant::from(text.get_ref().clone());
            grant.check(&kinds).map_err(at(text))?;
            user.grants.push(grant);
        }
        for (id, secret) in &self.keys {
            let secret = secret.read(directory).map_err(at(id))?;
            check_access_key(id.get_ref(), &secret).map_err(at(id))?;
            if !ids.insert(id.get_ref().clone()) {
                return Err(at(id)("another user has a key with this id"));
            }
            user.keys.insert(id.get_ref().clone(), secret);
        }
        Ok(user)
    }
}

impl Declaration {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let text = read_text(path).map_err(|cause| {
            Failure::new(Kind::Data, format!("read {}", path.display()), cause, "give a TOML file")
        })?;
        Self::parse(&path.display().to_string(), &text, path.parent().unwrap_or(Path::new("")))
    }

    /// Reads the declaration for `quorate up` from the given file, or else from an environment variable.
    pub(crate) fn of_up(path: Option<&Path>) -> Result<Option<Self>, Failure> {
        let parse = |text: String| Self::parse(VARIABLE, &text, Path::new(""));
        path.map(Self::read).or_else(|| std::env::var(VARIABLE).ok().map(parse)).transpose()
    }

    /// Parses a declaration. Relative paths in it are resolved against `directory`.
    fn parse(source: &str, text: &str, directory: &Path) -> Result<Self, Failure> {
        let line = |offset| 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        let mut declaration = Self { source: source.into(), ..Self::default() };
        match declaration.fill(text, directory, &line) {
            Ok(()) => Ok(declaration),
            Err(Mistake(offset, cause)) => Err(declaration.mistake(line(offset), cause)),
        }
    }

    fn fill(
        &mut self,
        text: &str,
        directory: &Path,
        line_at: &dyn Fn(usize) -> usize,
    ) -> Result<(), Mistake> {
        let text: Text = toml::from_str(text).map_err(|error: toml::de::Error| {
            let quotes_value = error.message().starts_with("invalid");
            let expected =
                if quotes_value { error.message().rsplit_once(", expected ") } else { None };
            let cause = expected.map_or(error.message().into(), |it| format!("expected {}", it.1));
            Mistake(error.span().map_or(0, |span| span.start), cause)
        })?;
        self.credentials = text.credentials.map(|path| directory.join(path));
        for (name, bucket) in text.buckets {
            if !is_bucket_name(name.get_ref()) {
                return Err(at(&name)("a bucket's name has 3 to 63 of a-z, 0-9, `-` and `.`"));
            }
            let value = bucket.bucket(&name, directory)?;
            self.buckets.push(Entry {
                line: line_at(name.span().start),
                name: name.into_inner(),
                value,
            });
        }
        for (name, instance) in text.redis {
            let value = instance.options(&name, directory)?;
            self.instances.push(Entry {
                line: line_at(name.span().start),
                name: name.into_inner(),
                value,
            });
        }
        for (name, issuer) in text.issuers {
            let value = check_name(name.get_ref())
                .and_then(|()| issuer.request(directory))
                .map_err(at(&name))?;
            self.issuers.push(Entry {
                line: line_at(name.span().start),
                name: name.into_inner(),
                value,
            });
        }
        let mut ids = BTreeSet::new();
        for (name, user) in text.users {
            check_name(name.get_ref()).map_err(at(&name))?;
            let value = user.user(directory, &mut ids)?;
            self.users.push(Entry {
                line: line_at(name.span().start),
                name: name.into_inner(),
                value,
            });
        }
        Ok(())
    }

    pub(super) fn mistake(&self, line: usize, cause: impl Display) -> Failure {
        let what = format!("apply {}", self.source);
        let cause = format!("line {line}: {cause}");
        Failure::new(Kind::BadInput, what, cause, "correct the file; nothing was changed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_named_with_its_line_and_without_a_secret() {
        for (rest, expected) in [
            ("[bucket.a]", "line 2: unknown field `bucket`"),
            ("[buckets.A]", "line 2: a bucket's name"),
            ("[buckets.abc]\nversioning = 1", "line 3: expected a boolean"),
            ("[buckets.abc]\npolicy = true", "line 3: a policy is"),
            ("[buckets.abc]\npolicy = 'public'", "line 3: a policy's text"),
            ("[buckets.abc]\npolicy = '{}'", "line 3: The policy lacks Statement"),
            ("[[buckets.abc.cors]]\norigins = ['*']", "line 2: missing field `methods`"),
            ("[buckets.abc]\ncors = [{ origins = ['*'], methods = ['GOT'] }]", "line 2: in `cors`"),
            ("[redis.default]\nreplicas = 0", "line 2: an instance has 1 to"),
            ("[redis.default]\npolicy = 'lru'", "line 3: there is no policy"),
            ("[redis.a]\nreplicas = 3\npolicy = 'lru'", "line 4: there is no policy"),
            ("[redis.a]\nmaxmemory = 'much'", "line 3: "),
            ("[redis.a]\npassword = 'hunter2'", "line 3: expected { file"),
            ("[users.a]\ngrants = [\n'etcd',\n's4']", "line 5: there is no grant"),
            ("[users.a]\nkeys = 'hunter2'", "line 3: expected a map"),
            ("[users.a]\nkeys.abc = 'hunter2'", "line 3: expected { file"),
            ("[users.a]\nkeys.abc = hunter2", "line 3: "),
            ("[users.a]\nkeys.abc = { env = 'NOT_SET' }", "line 3: NOT_SET is not set"),
            ("[users.a]\nkeys.abc = {}", "line 3: a secret needs either"),
            ("[users.a]\n[users.a]", "line 3: duplicate key"),
        ] {
            for (start, end) in [("", "\n"), ("\u{feff}", "\r\n")] {
                let text = format!("{start}# shop\n{rest}\n").replace('\n', end);
                let failure = Declaration::parse("a.toml", &text, Path::new("")).err().unwrap();
                let cause = failure.cause();
                assert!(
                    cause.starts_with(expected) && !cause.contains("hunter2"),
                    "{rest}: {cause}"
                );
            }
        }
    }
}
