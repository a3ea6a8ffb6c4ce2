//! Keeps a restored path from being more public than its source. The rule that protects the source may lie
//! outside the restored subtree: a bucket's policy, its block on public access, or a parent's permissions.

use quorate_namespace::{Inode, Namespace};
use quorate_s3::{Exposure, PublicAccess, bucket_of};

use super::{RestoreError, RestoreEvent};

const GROUP: u16 = 0o070;
const OTHERS: u16 = 0o007;
const EXECUTE: u16 = 0o111;

pub(super) struct Privacy<'a> {
    saved: &'a Namespace,
    from: &'a str,
    to: &'a str,
    /// The bucket of the latest entry, and its rules in the backup.
    source: (String, PublicAccess),
    /// The rules that the source's bucket has in the running cluster.
    live_source: PublicAccess,
    target: PublicAccess,
    made_private: u64,
    /// The permission bits of the subtree's root, if they had to be restricted.
    narrowed: Option<u16>,
}

impl<'a> Privacy<'a> {
    /// Refuses a destination if its bucket policy would make a private file public. An ACL cannot prevent that.
    pub(super) fn check(
        saved: &'a Namespace,
        live: &Namespace,
        from: &'a str,
        to: &'a str,
    ) -> Result<Self, RestoreError> {
        let is_new_bucket = to.rfind('/') == Some(0);
        let mut privacy = Self {
            saved,
            from,
            to,
            source: Default::default(),
            live_source: PublicAccess::of_directory(live, &format!("/{}", bucket_of(from))),
            target: match is_new_bucket {
                true => PublicAccess::of_directory(saved, from),
                false => PublicAccess::around(live, to),
            },
            made_private: 0,
            narrowed: None,
        };
        if from == to || is_new_bucket || !privacy.target.has_policy() {
            return Ok(privacy);
        }
        let entries = saved.subtree(&format!("{from}/")).into_iter().flatten();
        for (rest, file) in entries.filter(|(_, inode)| !inode.is_directory()) {
            if file.is_public().is_ok_and(|own| privacy.exposure(&rest, own).by_policy) {
                let cause =
                    format!("the bucket's policy would make the copy of {from}{rest} public");
                let help =
                    "restore to a new bucket with --as, and copy from there what should be public";
                return Err(RestoreError::Refused {
                    what: format!("restore to {to}"),
                    cause,
                    help,
                });
            }
        }
        Ok(privacy)
    }

    fn exposure(&mut self, rest: &str, own: Option<bool>) -> Exposure {
        let [from, to] = [self.from, self.to].map(|top| format!("{top}{rest}"));
        if self.source.0 != bucket_of(&from) {
            self.source = (bucket_of(&from).into(), PublicAccess::around(self.saved, &from));
        }
        let [saved, live] = [&self.source.1, &self.live_source]
            .map(|source| source.exposure(&from, &self.target, &to, own));
        Exposure { by_lost_rule: saved.by_lost_rule || live.by_lost_rule, ..saved }
    }

    /// Restricts an entry's permissions so that it is as private as its source. Fails if its attributes are
    /// malformed.
    pub(super) fn protect(
        &mut self,
        rest: &str,
        inode: &mut Inode,
    ) -> Result<(), quorate_namespace::Error> {
        inode.check_stored()?;
        if rest.is_empty() {
            let permission = inode.permission & !self.closed_by_parents(inode);
            self.narrowed = (permission != inode.permission).then_some(permission);
            inode.permission = permission;
        }
        if inode.is_directory() {
            return Ok(());
        }
        let exposure = self.exposure(rest, inode.is_public()?);
        if exposure.by_lost_rule || (exposure.by_acl && self.from != self.to) {
            inode.make_private()?;
            self.made_private += 1;
        }
        Ok(())
    }

    /// The permission bits to clear on the copy's root. They are those of the classes (group, others) that
    /// cannot enter some parent of the source that is not also a parent of the destination.
    fn closed_by_parents(&self, top: &Inode) -> u16 {
        let parents = self.from.match_indices('/').map(|(at, _)| &self.from[..=at]);
        let left = parents.filter(|parent| !self.to.starts_with(parent));
        let left = left.filter_map(|parent| self.saved.subtree(parent).ok()?.next());
        left.fold(0, |closed, (_, parent)| {
            let admits = |class: u16| parent.permission & class & EXECUTE != 0;
            let has_same_group = parent.group == top.group && parent.acl == top.acl;
            if admits(OTHERS) {
                closed
            } else if admits(GROUP) && has_same_group {
                closed | OTHERS
            } else {
                closed | GROUP | OTHERS
            }
        })
    }

    pub(super) fn announce(&self, announce: fn(RestoreEvent<'_>)) {
        let Self { from, to, .. } = self;
        if self.made_private > 0 {
            announce(RestoreEvent::MadePrivate(self.made_private));
        }
        if let Some(permission) = self.narrowed {
            announce(RestoreEvent::Narrowed { from, to, permission });
        }
        if from != to && PublicAccess::of_directory(self.saved, from).has_policy() {
            announce(RestoreEvent::RenamedWithPolicy);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_namespace::objects::ObjectChange;
    use quorate_namespace::{Caller, Change, CreateOptions, Edit};

    use super::*;

    fn apply(names: &mut Namespace, path: &str, change: Change) {
        let caller = Caller::superuser("hdfs");
        let edit = Edit { id: None, unix_ms: 0, caller, path: path.into(), change };
        names.execute(&edit.into()).unwrap();
    }

    fn policy(effect: &str, resource: &str) -> Change {
        let document = format!(
            r#"{{"Statement":[{{"Effect":"{effect}","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::{resource}"}}]}}"#
        );
        let digest = resource.to_owned().into();
        Change::Object(ObjectChange::SetPolicy { digest, document: document.into() }.into())
    }

    fn block() -> Change {
        let name = "public-access-block".into();
        Change::Object(ObjectChange::Configure { name, value: Some(vec![1; 4].into()) }.into())
    }

    /// Each bucket has the object `in/a` with a public ACL.
    fn sample() -> Namespace {
        let mut names = Namespace::default();
        for bucket in ["/open", "/denied", "/blocked", "/site"] {
            let create = Change::Create { options: CreateOptions::default(), extents: Vec::new() };
            apply(&mut names, &format!("{bucket}/in/a"), create);
            let publish = ObjectChange::SetPublic { key: "in/a".into(), is_public: true };
            apply(&mut names, bucket, Change::Object(publish.into()));
        }
        apply(&mut names, "/denied", policy("Deny", "denied/in/*"));
        apply(&mut names, "/denied", Change::AllowSnapshots { allowed: true });
        apply(&mut names, "/denied", Change::CreateSnapshot { name: "s".into() });
        apply(&mut names, "/site", policy("Allow", "site/in/*"));
        apply(&mut names, "/blocked", block());
        names
    }

    /// The restored entries, unless the restore is refused.
    fn restore(saved: &Namespace, live: &Namespace, from: &str, to: &str) -> Option<Vec<Inode>> {
        let mut privacy = Privacy::check(saved, live, from, to).ok()?;
        let protect = |(rest, mut inode): (String, Inode)| {
            privacy.protect(&rest, &mut inode).unwrap();
            inode
        };
        Some(saved.subtree(&format!("{from}/")).unwrap().map(protect).collect())
    }

    fn count_public(entries: Vec<Inode>) -> usize {
        entries.iter().filter(|it| it.is_public() == Ok(Some(true))).count()
    }

    #[test]
    fn a_public_acl_stays_only_where_it_opens_nothing_new() {
        let names = sample();
        for (from, to, public) in [
            ("/open/in", "/copy", Some(1)),
            ("/open/in", "/site/in/copy", Some(1)),
            ("/denied", "/copy", Some(1)),
            ("/denied", "/open/copy", Some(0)),
            ("/denied/in", "/denied/in", Some(1)),
            ("/denied/in", "/denied/out", Some(0)),
            ("/denied/.snapshot/s/in", "/copy", Some(0)),
            ("/denied/in", "/site/copy", Some(0)),
            ("/denied/in", "/site/in/copy", None),
            ("/blocked", "/copy", Some(1)),
            ("/blocked/in", "/copy", Some(0)),
            ("/blocked/in/a", "/open/a", Some(0)),
            ("", "/copy", Some(2)),
        ] {
            assert_eq!(restore(&names, &names, from, to).map(count_public), public, "{from} {to}");
        }
    }

    #[test]
    fn a_source_that_was_closed_after_the_backup_has_a_closed_copy() {
        let mut live = sample();
        apply(&mut live, "/open", block());
        assert_eq!(restore(&sample(), &live, "/open", "/copy").map(count_public), Some(0));
    }

    #[test]
    fn a_copy_that_leaves_a_closed_directory_is_closed_itself() {
        for (permission, to, expected) in [
            (0o755, "/copy", 0o755),
            (0o750, "/copy", 0o750),
            (0o700, "/copy", 0o700),
            (0o700, "/open/copy", 0o755),
        ] {
            let mut names = sample();
            apply(&mut names, "/open", Change::SetPermission { permission });
            assert_eq!(restore(&names, &names, "/open/in", to).unwrap()[0].permission, expected);
        }
    }
}
