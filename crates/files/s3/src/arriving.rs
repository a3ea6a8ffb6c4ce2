//! Protects files from premature expiry during an upgrade. Below cluster level 15, arrival times are not
//! recorded, so a lifecycle rule counts an object's age from its modification time. An old file that was
//! moved under such a rule would expire at once, so the move is refused.

use quorate_namespace::objects::{Settings, is_bucket_name, key_at, key_start};
use quorate_namespace::{Change, Edit, Inode};

use crate::error::{Code, Result, error};
use crate::host::{self, ObjectStore};
use crate::moving::{bucket_of, check_files_below, find_in_trash, names_in, new_path, status};
use crate::rules::{self, Rule, SETTING};

/// A file of up to this age counts as new. Uploads and jobs rename what they have just written.
const NEW_FOR_MS: i64 = 3_600_000;

/// The path below the bucket.
fn rest_of(path: &str) -> String {
    Vec::from_iter(names_in(path).skip(1)).join("/")
}

/// The rules of one bucket that expire objects by their age.
struct AgeRules(Vec<Rule>);

impl AgeRules {
    fn of(settings: &Settings) -> Self {
        let all = settings.get(SETTING).into_iter().flat_map(|it| rules::enabled(it)).flatten();
        Self(all.filter(Rule::expires_by_age).collect())
    }

    async fn around(store: &impl ObjectStore, path: &str) -> Result<Self> {
        match host::bucket(store, bucket_of(path)).await {
            Err(error) if error.code == Code::NoSuchBucket => Ok(Self(Vec::new())),
            bucket => Ok(Self::of(&bucket?.settings)),
        }
    }

    /// `from` is the file's path, unless the file is in the trash or gets another time.
    fn check(&self, from: Option<&str>, to: &str, age_ms: i64) -> Result<()> {
        let selects = |rule: &Rule, path| key_at(&rest_of(path)).starts_with(&rule.prefix);
        let is_new_to =
            |rule| from.is_none_or(|it| bucket_of(it) != bucket_of(to) || !selects(rule, it));
        match self.0.iter().find(|rule| selects(rule, to) && is_new_to(rule)) {
            Some(rule) if age_ms > NEW_FOR_MS => Err(refusal(rule, to)),
            _ => Ok(()),
        }
    }

    /// Checks a directory whose files cannot be listed. Fails if any rule could apply to a file below `to`.
    fn check_all_below(&self, to: &str) -> Result<()> {
        let rest = rest_of(to);
        let start = key_start(&rest);
        let reaches =
            |rule: &&Rule| start.starts_with(&rule.prefix) || rule.prefix.starts_with(start);
        self.0.iter().find(reaches).map_or(Ok(()), |rule| Err(refusal(rule, to)))
    }
}

fn refusal(rule: &Rule, path: &str) -> crate::Error {
    error!(
        AccessDenied,
        "the lifecycle rule {:?} of the bucket {} would count the age of old files from their \
         modification time, and could delete them at once; finish the upgrade, or copy the files without their times",
        rule.id,
        bucket_of(path)
    )
}

/// Refuses an edit that puts an old file under a rule that expires objects by age, or makes a file there
/// old. An edit whose source the caller cannot see passes, because the namespace refuses it.
pub async fn check_arrival(store: &impl ObjectStore, edit: &Edit) -> Result<()> {
    let age_ms = |unix_ms: i64| store.unix_ms().saturating_sub(unix_ms);
    let from = edit.path.trim_end_matches('/');
    match &edit.change {
        Change::SetTimes { modified_ms: Some(modified_ms), .. } => {
            if status(store, edit, from).await?.is_none_or(|it| it.is_directory()) {
                return Ok(());
            }
            AgeRules::around(store, from).await?.check(None, from, age_ms(*modified_ms))
        }
        Change::Undelete { id, destination } => {
            let Some(entry) = find_in_trash(store, edit, *id).await? else { return Ok(()) };
            let to = destination.as_ref().unwrap_or(&entry.path);
            let rules = rules_at(store, to, &entry.inode).await?;
            match entry.inode.is_directory() {
                true => rules.check_all_below(to),
                false => rules.check(None, to, age_ms(entry.inode.modified_ms)),
            }
        }
        Change::Rename { destination, .. } => {
            let Some(moved) = status(store, edit, from).await? else { return Ok(()) };
            let to = new_path(store, edit, destination).await?;
            let rules = rules_at(store, &to, &moved).await?;
            let check = |rest: &str, file: &Inode| {
                let from = format!("{from}{rest}");
                rules.check(Some(&from), &format!("{to}{rest}"), age_ms(file.modified_ms))
            };
            match moved.is_directory() {
                _ if rules.0.is_empty() || (is_bucket(from) && is_bucket(&to)) => Ok(()),
                true => check_files_below(store, from, check).await,
                false => check("", &moved),
            }
        }
        _ => Ok(()),
    }
}

fn is_bucket(path: &str) -> bool {
    is_bucket_name(path.trim_matches('/'))
}

/// The rules that an entry would be under at a path. A directory that becomes a bucket brings its own.
async fn rules_at(store: &impl ObjectStore, path: &str, entry: &Inode) -> Result<AgeRules> {
    match is_bucket(path) {
        true => Ok(AgeRules::of(&entry.settings())),
        false => AgeRules::around(store, path).await,
    }
}
