//! Creates, configures, lists and deletes buckets.

use bytes::Bytes;

use super::keys::{POLICY, UPLOADS, is_bucket_name};
use super::locks::LockSettings;
use super::requests::{Bucket, ObjectAnswer, Settings};
use super::versioning::Versioning;
use crate::command::{Caller, DONE, Edit, Outcome};
use crate::error::{Result, ensure, error};
use crate::inode::{Inode, Kind};
use crate::resolve::{ResolvedPath, steps};
use crate::state::Namespace;
use crate::versions::CURRENT;
use crate::xattrs::{self, Xattrs};

/// The setting that holds the digest of a bucket's policy. The document itself is not stored in the bucket's
/// inode, because every write in the bucket rewrites that inode.
pub const POLICY_SETTING: &str = "policy";

/// The setting that holds a bucket's block on public access.
pub const BLOCK_SETTING: &str = "public-access-block";
/// The value of that setting which refuses public ACLs, and nothing else.
pub const BLOCK_OF_NEW_BUCKET: Bytes = Bytes::from_static(&[1, 0, 0, 0]);

const SETTING: &str = "system.s3.setting.";
const POLICY_DOCUMENT: &str = "system.s3.policy";
/// The size limit of a bucket's settings. They are stored in the bucket's inode, which every write in the
/// bucket rewrites.
const SETTINGS_BYTES_MAX: usize = 32 << 10;
const PAGE_NAMES: usize = 1_000;
/// The permission bits of a new bucket. They keep other users of the file system out.
const MODE: u16 = 0o750;

fn name_of(path: &str) -> Option<&str> {
    path.strip_prefix('/').filter(|name| is_bucket_name(name))
}

impl Inode {
    /// A bucket's settings. Its directory keeps them wherever it is moved.
    pub fn settings(&self) -> Settings {
        let all = self.xattrs.iter();
        all.filter_map(|(name, value)| Some((name.strip_prefix(SETTING)?.into(), value.clone())))
            .collect()
    }

    pub(super) fn setting(&self, name: &str) -> Option<&Bytes> {
        self.xattrs.iter().find(|(own, _)| own.strip_prefix(SETTING) == Some(name)).map(|it| it.1)
    }

    /// Replaces one setting, without checking its size.
    pub fn replace_setting(&mut self, name: &str, value: Bytes) {
        self.xattrs.insert(format!("{SETTING}{name}"), value);
    }
}

pub(super) fn describe(name: &str, inode: &Inode) -> Bucket {
    let created_ms = if inode.accessed_ms == 0 { inode.modified_ms } else { inode.accessed_ms };
    let name = name.to_owned();
    let owner = inode.owner.to_string();
    Bucket { name, owner, created_ms, settings: inode.settings() }
}

/// Refuses a generic `Configure` of a setting that has its own [`ObjectChange`] variant.
fn check_plain_setting(name: &str) -> Result<()> {
    let is_kept = [Versioning::SETTING, LockSettings::SETTING, POLICY_SETTING].contains(&name);
    ensure!(!is_kept, InvalidArgument, "The setting {name} cannot be changed directly");
    Ok(())
}

/// Refuses settings that are too large for one bucket.
pub fn check_settings_fit(settings: Settings) -> Result<()> {
    with_settings(Xattrs::new(), settings).map(drop)
}

fn with_settings(mut xattrs: Xattrs, settings: Settings) -> Result<Xattrs> {
    xattrs.extend(settings.into_iter().map(|(name, value)| (format!("{SETTING}{name}"), value)));
    let fits = xattrs::bytes(&xattrs) <= SETTINGS_BYTES_MAX;
    ensure!(fits, InvalidArgument, "A bucket's settings have at most {SETTINGS_BYTES_MAX} bytes");
    Ok(xattrs)
}

impl Namespace {
    /// Lets a restore replace the settings of each bucket, before a cluster starts with this state.
    pub fn amend_buckets(&mut self, mut amend: impl FnMut(&str, &mut Inode)) {
        let entries = self.children(self.root().id, CURRENT, "");
        let buckets = entries.filter(|(_, (inode, _))| !inode.settings().is_empty());
        let buckets = Vec::from_iter(buckets.map(|(name, (inode, _))| (format!("/{name}"), inode)));
        let caller = Caller::default();
        for (path, mut bucket) in buckets {
            amend(&path, &mut bucket);
            let trail = self.at(&caller, &path).expect("an entry of the root has a valid path");
            self.update(trail, |inode| inode.xattrs = bucket.xattrs);
        }
    }

    /// Blocks public ACLs in a directory that has become a bucket without S3, unless it has settings.
    pub(crate) fn block_public_acls(&mut self, caller: &Caller, path: &str) {
        if self.is_protected()
            && self.bucket(path).is_ok_and(|bucket| bucket.settings().is_empty())
            && let Ok(trail) = self.at(caller, path)
        {
            self.update(trail, |inode| inode.replace_setting(BLOCK_SETTING, BLOCK_OF_NEW_BUCKET));
        }
    }

    /// The policy of a bucket's directory, which may be in a snapshot.
    pub fn policy_document(&self, path: &str) -> Option<Bytes> {
        self.subtree(&format!("{path}/{POLICY}")).ok()?.next()?.1.xattrs.remove(POLICY_DOCUMENT)
    }

    /// Resolves a path without checking permissions or names.
    pub(super) fn at<'a>(&self, caller: &'a Caller, path: &'a str) -> Result<ResolvedPath<'a>> {
        Ok(self.follow(caller, steps(path)?))
    }

    pub(super) fn entry(&self, directory: &Inode, name: &str) -> Option<Inode> {
        self.child(directory.id, CURRENT, name).map(|(inode, _)| inode)
    }

    pub(super) fn bucket(&self, path: &str) -> Result<Inode> {
        let inode = name_of(path).and_then(|name| self.entry(&self.root(), name));
        inode
            .filter(Inode::is_directory)
            .ok_or_else(|| error!(NoBucket, "The bucket does not exist"))
    }

    pub(super) fn create_bucket(&mut self, edit: &Edit, settings: &Settings) -> Outcome {
        ensure!(name_of(&edit.path).is_some(), InvalidPath, "The bucket's name is not valid");
        let trail = self.at(&edit.caller, &edit.path)?;
        if let Some(inode) = trail.target() {
            ensure!(inode.is_directory(), Exists, "{} is a file", edit.path);
            settings.keys().try_for_each(|name| check_plain_setting(name))?;
            let xattrs = with_settings(inode.xattrs.clone(), settings.clone())?;
            self.update(trail, |inode| inode.xattrs = xattrs);
            return DONE;
        }
        let xattrs = with_settings(Xattrs::new(), settings.clone())?;
        self.add_directory(edit, trail, MODE, xattrs)
    }

    /// Adds a directory whose access time is the time of its creation.
    pub(super) fn add_directory(
        &mut self,
        edit: &Edit,
        trail: ResolvedPath<'_>,
        mode: u16,
        xattrs: Xattrs,
    ) -> Outcome {
        trail.check_quota(Kind::empty_directory().usage(), &[])?;
        let inode = self.new_inode(edit, trail.parent()?.0, mode.into(), Kind::empty_directory());
        self.attach_implying(edit, trail, Inode { accessed_ms: edit.unix_ms, xattrs, ..inode })
    }

    pub(super) fn delete_bucket(&mut self, edit: &Edit) -> Outcome {
        let bucket = self.bucket(&edit.path)?;
        let uploads = self.entry(&bucket, UPLOADS).filter(Inode::is_directory);
        let parts = uploads.map_or(0, |uploads| uploads.usage().files);
        ensure!(bucket.usage().files == parts, NotEmpty, "The bucket is not empty");
        let trail = self.at(&edit.caller, &edit.path)?;
        trail.check_no_snapshots()?;
        self.overwrite(trail, None, edit.unix_ms);
        DONE
    }

    pub(super) fn configure(&mut self, edit: &Edit, name: &str, value: Option<Bytes>) -> Outcome {
        let mut xattrs = self.bucket(&edit.path)?.xattrs;
        check_plain_setting(name)?;
        xattrs.remove(&format!("{SETTING}{name}"));
        let xattrs =
            with_settings(xattrs, value.map(|it| (name.into(), it)).into_iter().collect())?;
        self.update(self.at(&edit.caller, &edit.path)?, |inode| inode.xattrs = xattrs);
        DONE
    }

    pub(super) fn store_setting(&mut self, edit: &Edit, name: &str, value: Bytes) -> Result<()> {
        self.update(self.at(&edit.caller, &edit.path)?, |inode| inode.replace_setting(name, value));
        Ok(())
    }

    pub(super) fn set_policy(&mut self, edit: &Edit, digest: &Bytes, document: &Bytes) -> Outcome {
        let bucket = self.bucket(&edit.path)?;
        let fits = digest.len() <= 32 && document.len() <= SETTINGS_BYTES_MAX;
        ensure!(fits, InvalidArgument, "A policy has at most {SETTINGS_BYTES_MAX} bytes");
        let holder = (!document.is_empty()).then(|| {
            let xattrs = Xattrs::from([(POLICY_DOCUMENT.into(), document.clone())]);
            Inode { xattrs, ..self.new_inode(edit, &bucket, 0.into(), Kind::empty_directory()) }
        });
        let path = format!("{}/{POLICY}", edit.path);
        self.overwrite(self.at(&edit.caller, &path)?, holder, edit.unix_ms);
        self.update(self.at(&edit.caller, &edit.path)?, |inode| match document.is_empty() {
            true => _ = inode.xattrs.remove(&format!("{SETTING}{POLICY_SETTING}")),
            false => inode.replace_setting(POLICY_SETTING, digest.clone()),
        });
        DONE
    }

    pub(super) fn policy(&self, path: &str) -> Result<ObjectAnswer> {
        let bucket = self.bucket(path)?;
        let document =
            self.entry(&bucket, POLICY).and_then(|mut it| it.xattrs.remove(POLICY_DOCUMENT));
        let digest = bucket.setting(POLICY_SETTING).cloned();
        Ok(ObjectAnswer::Policy {
            digest: digest.unwrap_or_default(),
            document: document.unwrap_or_default(),
        })
    }

    /// Fails unless the bucket's policy is the one that the gateway used to authorize the request.
    pub(crate) fn check_policy(&self, path: &str, assumed: &Bytes) -> Result<()> {
        let digest = self.bucket(path).ok().and_then(|it| it.setting(POLICY_SETTING).cloned());
        ensure!(
            digest.unwrap_or_default() == assumed,
            OtherPolicy,
            "The bucket's policy has changed"
        );
        Ok(())
    }

    pub(super) fn buckets(&self, after: &str) -> ObjectAnswer {
        let mut buckets = Vec::new();
        let mut next = None;
        let entries = self.children(self.root().id, CURRENT, after);
        for (count, (name, (inode, _))) in (1..=PAGE_NAMES).zip(entries) {
            if inode.is_directory() && is_bucket_name(&name) {
                let mut bucket = describe(&name, &inode);
                bucket.settings.values_mut().for_each(|value| *value = Bytes::new());
                buckets.push(bucket);
            }
            next = (count == PAGE_NAMES).then_some(name);
        }
        ObjectAnswer::Buckets { buckets, next }
    }
}
