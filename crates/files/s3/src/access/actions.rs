//! The actions that requests take, by the names that policies use, and the grants that allow each.

/// The directory of the users' homes, in which jobs stage their files.
pub(crate) const HOMES: &str = "user";

/// The actions of Amazon S3 and MinIO that no request to this server performs. An action that is neither
/// listed here nor supported is rejected as a typo. Stored policies use these names, so none may be removed.
pub(super) const FOREIGN: &str = "\
    CreateBucketMetadataTableConfiguration DeleteBucketCors \
    DeleteBucketMetadataTableConfiguration DeleteBucketWebsite ForceDeleteBucket \
    GetAccelerateConfiguration GetAnalyticsConfiguration GetBucketLogging \
    GetBucketMetadataTableConfiguration GetBucketNotification GetBucketOwnershipControls \
    GetBucketRequestPayment GetBucketWebsite GetIntelligentTieringConfiguration \
    GetInventoryConfiguration GetMetricsConfiguration GetObjectTorrent \
    GetObjectVersionForReplication GetObjectVersionTorrent GetReplicationConfiguration \
    HeadBucket InitiateReplication ListAllMyBuckets ListenBucketNotification ListenNotification \
    ObjectOwnerOverrideToBucketOwner PauseReplication PutAccelerateConfiguration \
    PutAnalyticsConfiguration PutBucketLogging PutBucketNotification PutBucketOwnershipControls \
    PutBucketRequestPayment PutBucketWebsite PutEncryptionConfiguration \
    PutIntelligentTieringConfiguration PutInventoryConfiguration PutMetricsConfiguration \
    PutObjectFanOut PutReplicationConfiguration ReplicateDelete ReplicateObject ReplicateTags \
    ResetBucketReplicationState RestoreObject";

/// What a grant lets a key do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verbs {
    /// Everything.
    All,
    /// Read and list.
    Read,
    /// Upload.
    Write,
}

/// A part of the store that a key may use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyGrant {
    /// What the key may do there.
    pub verbs: Verbs,
    /// The bucket, or `None` for all buckets but that of the homes.
    pub bucket: Option<String>,
    /// The prefix of the object keys that the grant covers. If it is set, even to an empty string, the grant
    /// does not cover the bucket's settings.
    pub prefix: Option<String>,
}

impl KeyGrant {
    /// Reads a scope of the form `BUCKET` or `BUCKET/PREFIX`.
    pub fn new(verbs: Verbs, scope: Option<&str>) -> Self {
        let bucket = scope.and_then(|scope| scope.split('/').next());
        let prefix = scope.and_then(|scope| Some(scope.split_once('/')?.1));
        Self { verbs, bucket: bucket.map(Into::into), prefix: prefix.map(Into::into) }
    }

    /// The grants of an administrator, which allow everything.
    pub fn of_administrator() -> [Self; 2] {
        [None, Some(HOMES)].map(|scope| Self::new(Verbs::All, scope))
    }

    pub(crate) fn reaches(&self, bucket: &str) -> bool {
        self.bucket.as_ref().map_or(bucket != HOMES, |own| own == bucket)
    }

    pub(super) fn allows(&self, action: Action, bucket: &str, key: &str) -> bool {
        let has_key = self.prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix));
        let is_whole = self.prefix.is_none();
        self.reaches(bucket)
            && match action.class() {
                Class::Locate => true,
                Class::List | Class::Read => has_key && self.verbs != Verbs::Write,
                Class::Upload => has_key && self.verbs != Verbs::Read,
                Class::Change => has_key && self.verbs == Verbs::All,
                Class::Inspect => is_whole && self.verbs != Verbs::Write,
                Class::Configure | Class::Override => is_whole && self.verbs == Verbs::All,
            }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    /// The requests that clients send about a bucket before they use it.
    Locate,
    List,
    Read,
    Upload,
    /// Deletes or changes an object that exists.
    Change,
    /// Reads the bucket's settings.
    Inspect,
    Configure,
    /// Overrides an object's lock.
    Override,
}

macro_rules! actions {
    ($($class:ident: $($name:ident),+;)+) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Action { $($($name,)+)+ }

        impl Action {
            pub(super) const ALL: &[Self] = &[$($(Self::$name,)+)+];

            fn class(self) -> Class {
                match self { $($(Self::$name)|+ => Class::$class,)+ }
            }

            fn own_name(self) -> &'static str {
                match self { $($(Self::$name => stringify!($name),)+)+ }
            }
        }
    };
}

actions! {
    Locate: HeadBucket, GetBucketLocation, GetBucketVersioning, GetBucketObjectLockConfiguration;
    List: ListBucket, ListBucketVersions, ListBucketMultipartUploads;
    Read: GetObject, GetObjectVersion, GetObjectAcl, GetObjectVersionAcl, GetObjectAttributes,
        GetObjectVersionAttributes, GetObjectTagging, GetObjectVersionTagging, GetObjectRetention,
        GetObjectLegalHold;
    Upload: PutObject, CopyObject, AbortMultipartUpload, ListMultipartUploadParts;
    Change: DeleteObject, DeleteObjectVersion, PutObjectAcl, PutObjectVersionAcl, PutPublicObject,
        PutObjectTagging, PutObjectVersionTagging, DeleteObjectTagging, DeleteObjectVersionTagging,
        PutObjectRetention, PutObjectLegalHold;
    Inspect: GetBucketAcl, GetBucketCORS, GetEncryptionConfiguration, GetLifecycleConfiguration,
        GetBucketPolicy, GetBucketPolicyStatus, GetBucketPublicAccessBlock, GetBucketTagging;
    Configure: CreateBucket, DeleteBucket, PutBucketAcl, PutBucketCORS, PutLifecycleConfiguration,
        PutBucketPolicy, DeleteBucketPolicy, PutBucketPublicAccessBlock, PutBucketTagging,
        PutBucketVersioning, PutBucketObjectLockConfiguration;
    Override: BypassGovernanceRetention;
}

impl Action {
    /// The name in a policy, without `s3:`. Grants and ACLs tell more actions apart than policies do.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::HeadBucket => "ListBucket",
            Self::CopyObject => "PutObject",
            Self::PutPublicObject => "PutObjectAcl",
            _ => self.own_name(),
        }
    }

    /// Whether the resource is an object, and not the bucket.
    pub(crate) fn is_on_object(self) -> bool {
        matches!(self.class(), Class::Read | Class::Upload | Class::Change | Class::Override)
    }

    pub(crate) fn is_listing(self) -> bool {
        self.class() == Class::List
    }

    pub(super) fn manages_policy(self) -> bool {
        matches!(self, Self::GetBucketPolicy | Self::PutBucketPolicy | Self::DeleteBucketPolicy)
    }

    /// Whether the ACL `public-read-write` allows it.
    pub(super) fn is_open_to_writers(self) -> bool {
        matches!(
            self,
            Self::PutObject
                | Self::PutPublicObject
                | Self::DeleteObject
                | Self::AbortMultipartUpload
        )
    }

    /// Whether an ACL can allow it.
    pub(crate) fn can_be_public(self) -> bool {
        self.is_open_to_writers()
            || matches!(
                self,
                Self::GetObject | Self::HeadBucket | Self::ListBucket | Self::ListBucketVersions
            )
    }

    /// The action if the request names a version.
    pub(crate) fn on_version(self) -> Self {
        match self {
            Self::GetObject => Self::GetObjectVersion,
            Self::GetObjectAcl => Self::GetObjectVersionAcl,
            Self::GetObjectAttributes => Self::GetObjectVersionAttributes,
            Self::GetObjectTagging => Self::GetObjectVersionTagging,
            Self::DeleteObject => Self::DeleteObjectVersion,
            Self::PutObjectAcl => Self::PutObjectVersionAcl,
            Self::PutObjectTagging => Self::PutObjectVersionTagging,
            Self::DeleteObjectTagging => Self::DeleteObjectVersionTagging,
            _ => self,
        }
    }

    /// The action's place in a set.
    pub(super) fn bit(self) -> u64 {
        const { assert!(Self::ALL.len() <= 64) };
        1 << self as u32
    }
}
