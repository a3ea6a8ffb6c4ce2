//! Each bucket's size and quota, for metrics and findings.

use quorate_namespace::objects::is_bucket_name;
use quorate_namespace::{Answer, Caller, Directory, Namespace, Query, QueryKind};
use quorate_runtime::status::{Column, Metrics};

/// A finding names at most this many buckets.
const NAMED_MAX: usize = 10;

/// A bucket's totals. They include old versions and unfinished uploads, as its quota does.
pub(super) struct BucketUsage {
    name: String,
    directory: Directory,
}

impl BucketUsage {
    /// Lists the buckets among the first 1,000 entries of the root.
    pub(super) fn list(namespace: &Namespace) -> Vec<Self> {
        let caller = Caller { superuser: true, ..Caller::default() };
        let query =
            Query { caller, path: "/".into(), ask: QueryKind::List { after: String::new() } };
        let Ok(Answer::Listing { entries, .. }) = namespace.query(&query) else {
            return Vec::new();
        };
        let buckets = entries.into_iter().filter(|(name, _)| is_bucket_name(name));
        buckets
            .filter_map(|(name, inode)| Some(Self { name, directory: inode.directory()? }))
            .collect()
    }

    /// Names the buckets that have used 80 % of a quota.
    pub(super) fn near_quota(buckets: &[Self]) -> Vec<String> {
        let is_near = |used: u64, quota: Option<u64>| quota.is_some_and(|it| used >= it - it / 5);
        let near = buckets.iter().filter(|Self { directory: it, .. }| {
            is_near(it.usage.space, it.space_quota) || is_near(it.usage.names(), it.name_quota)
        });
        near.take(NAMED_MAX).map(|it| it.name.clone()).collect()
    }

    pub(super) fn add_metrics(buckets: &[Self], metrics: &mut Metrics) {
        let columns: [Column<Directory>; 4] = [
            ("quorate_s3_bucket_bytes", "sum of the objects' lengths", |it| it.usage.length),
            ("quorate_s3_bucket_objects", "objects, old versions and parts", |it| it.usage.files),
            ("quorate_s3_bucket_quota_bytes", "the bucket's space quota, or 0", |it| {
                it.space_quota.unwrap_or_default()
            }),
            ("quorate_s3_bucket_quota_used_bytes", "lengths times replication factors", |it| {
                it.usage.space
            }),
        ];
        metrics.table(&columns, buckets.iter().map(|it| ([("bucket", &it.name)], &it.directory)));
    }
}
