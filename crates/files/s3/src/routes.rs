//! Chooses a request's operation, and refuses what that operation would otherwise ignore.

use crate::access::Action;
use crate::error::{Result, ensure, error};
use crate::locks;
use crate::request::Request;

macro_rules! operations {
    ($($target:ident $method:literal $selector:literal => $name:ident,)+) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Operation { $($name,)+ }

        /// The first row that matches decides. A selector is a parameter, or else a header.
        const ROUTES: &[(Target, &str, &str, Operation)] = &[$((Target::$target, $method, $selector, Operation::$name),)+];

        impl Operation {
            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)+ }
            }
        }
    };
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    Service,
    Bucket,
    Object,
}

operations! {
    Service "GET" "" => ListBuckets,
    Bucket "GET" "acl" => GetBucketAcl,
    Bucket "GET" "cors" => GetBucketCors,
    Bucket "GET" "encryption" => GetBucketEncryption,
    Bucket "GET" "lifecycle" => GetBucketLifecycle,
    Bucket "GET" "location" => GetBucketLocation,
    Bucket "GET" "object-lock" => GetObjectLockConfiguration,
    Bucket "GET" "policy" => GetBucketPolicy,
    Bucket "GET" "policyStatus" => GetBucketPolicyStatus,
    Bucket "GET" "publicAccessBlock" => GetPublicAccessBlock,
    Bucket "GET" "tagging" => GetBucketTagging,
    Bucket "GET" "uploads" => ListMultipartUploads,
    Bucket "GET" "versioning" => GetBucketVersioning,
    Bucket "GET" "versions" => ListObjectVersions,
    Bucket "GET" "list-type" => ListObjectsV2,
    Bucket "GET" "" => ListObjects,
    Bucket "HEAD" "" => HeadBucket,
    Bucket "PUT" "acl" => PutBucketAcl,
    Bucket "PUT" "cors" => PutBucketCors,
    Bucket "PUT" "lifecycle" => PutBucketLifecycle,
    Bucket "PUT" "object-lock" => PutObjectLockConfiguration,
    Bucket "PUT" "policy" => PutBucketPolicy,
    Bucket "PUT" "publicAccessBlock" => PutPublicAccessBlock,
    Bucket "PUT" "tagging" => PutBucketTagging,
    Bucket "PUT" "versioning" => PutBucketVersioning,
    Bucket "PUT" "" => CreateBucket,
    Bucket "POST" "delete" => DeleteObjects,
    Bucket "POST" "" => PostObject,
    Bucket "DELETE" "cors" => DeleteBucketCors,
    Bucket "DELETE" "lifecycle" => DeleteBucketLifecycle,
    Bucket "DELETE" "policy" => DeleteBucketPolicy,
    Bucket "DELETE" "publicAccessBlock" => DeletePublicAccessBlock,
    Bucket "DELETE" "tagging" => DeleteBucketTagging,
    Bucket "DELETE" "" => DeleteBucket,
    Object "GET" "acl" => GetObjectAcl,
    Object "GET" "attributes" => GetObjectAttributes,
    Object "GET" "legal-hold" => GetObjectLegalHold,
    Object "GET" "retention" => GetObjectRetention,
    Object "GET" "tagging" => GetObjectTagging,
    Object "GET" "uploadId" => ListParts,
    Object "GET" "" => GetObject,
    Object "HEAD" "" => HeadObject,
    Object "PUT" "acl" => PutObjectAcl,
    Object "PUT" "legal-hold" => PutObjectLegalHold,
    Object "PUT" "retention" => PutObjectRetention,
    Object "PUT" "tagging" => PutObjectTagging,
    Object "PUT" "uploadId x-amz-copy-source" => UploadPartCopy,
    Object "PUT" "uploadId" => UploadPart,
    Object "PUT" "x-amz-copy-source" => CopyObject,
    Object "PUT" "" => PutObject,
    Object "POST" "uploads" => CreateMultipartUpload,
    Object "POST" "uploadId" => CompleteMultipartUpload,
    Object "DELETE" "tagging" => DeleteObjectTagging,
    Object "DELETE" "uploadId" => AbortMultipartUpload,
    Object "DELETE" "" => DeleteObject,
}

/// The starts of the headers that ask for features that we lack.
const UNSUPPORTED_HEADERS: [&str; 11] = [
    "x-amz-server-side-encryption",
    "x-amz-copy-source-server-side-encryption",
    "x-amz-object-lock-",
    "x-amz-grant-",
    "x-amz-website-redirect-location",
    "x-amz-write-offset-bytes",
    "x-amz-rename-source",
    "x-amz-source-expected-bucket-owner",
    "x-amz-mfa",
    "x-amz-checksum-xxhash",
    "x-amz-checksum-sha512",
];

/// Headers and parameters that are supported with some values only. Both storage classes get the
/// usual number of replicas.
const LIMITED: [(&str, &[&str]); 5] = [
    ("x-amz-storage-class", &["STANDARD", "REDUCED_REDUNDANCY"]),
    ("x-amz-confirm-remove-self-bucket-access", &["false"]),
    ("x-amz-bucket-namespace", &["global"]),
    ("x-amz-object-ownership", &["ObjectWriter", "BucketOwnerPreferred"]),
    ("x-minio-extract", &["false"]),
];

/// The parameters that name something else than an object's content.
const OBJECT_SUBRESOURCES: [&str; 12] = [
    "acl",
    "annotation",
    "attributes",
    "encryption",
    "legal-hold",
    "restore",
    "retention",
    "select",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
];

/// Parameters that may be empty without naming a subresource.
const MAY_BE_EMPTY: [&str; 10] = [
    "prefix",
    "delimiter",
    "marker",
    "start-after",
    "continuation-token",
    "key-marker",
    "upload-id-marker",
    "version-id-marker",
    "encoding-type",
    "fetch-owner",
];

/// Parameters that any request may have.
const COMMON: [&str; 6] =
    ["x-id", "AWSAccessKeyId", "Signature", "Expires", "content-type", "content-md5"];

impl Operation {
    pub(crate) fn of(request: &Request) -> Result<Self> {
        let target = match (request.bucket.is_empty(), request.key.is_empty()) {
            (true, true) => Target::Service,
            (_, true) => Target::Bucket,
            (_, false) => Target::Object,
        };
        let has = |name| {
            request.parameter(name).is_some()
                || (name.starts_with("x-") && request.header(name).is_some())
        };
        let route = ROUTES.iter().find(|it| {
            (it.0, it.1) == (target, request.method.as_str()) && it.2.split_whitespace().all(has)
        });
        let Some(&(.., selector, operation)) = route else {
            ensure!(
                request.parameters.is_empty(),
                NotImplemented,
                "This operation is not supported"
            );
            return Err(error!(MethodNotAllowed, "The method is not allowed on this resource"));
        };
        operation.check_parameters(request, selector)?;
        operation.check_headers(request).map(|()| operation)
    }

    /// Applications add unknown parameters to reads, to bypass caches. One without a value may name a
    /// subresource instead.
    fn check_parameters(self, request: &Request, selector: &str) -> Result<()> {
        let is_download = matches!(self, Self::GetObject | Self::HeadObject);
        for (name, value) in &request.parameters {
            let lowercase = name.to_ascii_lowercase();
            let is_known = selector.split(' ').chain(COMMON).any(|it| it == name)
                || (lowercase.starts_with("x-amz-") && request.header(&lowercase).is_some())
                || (name == "versionId" && (value == "null" || self.takes_version()))
                || (name == "dry-run" && value == "true" && self.has_dry_run())
                || (name == "partNumber"
                    && matches!(self, Self::UploadPart | Self::UploadPartCopy));
            let may_be_empty = MAY_BE_EMPTY.contains(&name.as_str())
                || (is_download && !OBJECT_SUBRESOURCES.contains(&name.as_str()));
            let is_harmless = request.method.is_safe() && (!value.is_empty() || may_be_empty);
            ensure!(
                is_known || is_harmless,
                NotImplemented,
                "The parameter {name} is not supported here"
            );
        }
        Ok(())
    }

    fn has_dry_run(self) -> bool {
        matches!(
            self,
            Self::PutBucketVersioning
                | Self::PutBucketPolicy
                | Self::PutBucketCors
                | Self::DeleteBucketCors
        )
    }

    pub(crate) fn check_headers(self, request: &Request) -> Result<()> {
        for name in request.headers.keys().map(|name| name.as_str()) {
            ensure!(
                self.takes_header(name),
                NotImplemented,
                "The header {name} is not supported here"
            );
        }
        for (name, supported) in LIMITED {
            let value = request.header(name).or(request.parameter(name));
            ensure!(
                value.is_none_or(|value| supported.iter().any(|it| value.eq_ignore_ascii_case(it))),
                NotImplemented,
                "{name} can only be {}",
                supported.join(" or ")
            );
        }
        Ok(())
    }

    fn takes_header(self, name: &str) -> bool {
        let starts = |all: &[&str]| all.iter().any(|start| name.starts_with(start));
        match name {
            // A fragment would replace the whole object (RFC 9110, 14.5).
            "content-range" => self != Self::PutObject,
            locks::MODE | locks::UNTIL | locks::LEGAL_HOLD => {
                matches!(
                    self,
                    Self::PutObject
                        | Self::PostObject
                        | Self::CopyObject
                        | Self::CreateMultipartUpload
                )
            }
            "x-amz-copy-source-range" => self == Self::UploadPartCopy,
            // This asks MinIO to unpack an archive.
            "x-amz-meta-snowball-auto-extract" => self != Self::PutObject,
            _ if starts(&["if-", "x-amz-if-", "x-amz-copy-source-if-"]) => {
                self.takes_condition(name)
            }
            _ => !starts(&UNSUPPORTED_HEADERS),
        }
    }

    fn takes_condition(self, header: &str) -> bool {
        let is_of_read = |it: &str| {
            matches!(it, "if-match" | "if-none-match" | "if-modified-since" | "if-unmodified-since")
        };
        let is_of_source = header.strip_prefix("x-amz-copy-source-").is_some_and(is_of_read);
        let is_of_write = matches!(header, "if-match" | "if-none-match");
        match self {
            Self::GetObject | Self::HeadObject => is_of_read(header) || header == "if-range",
            Self::PutObject | Self::CompleteMultipartUpload => is_of_write,
            Self::CopyObject => is_of_write || is_of_source,
            Self::UploadPartCopy => is_of_source,
            Self::DeleteObject => {
                is_of_write
                    || matches!(header, "x-amz-if-match-size" | "x-amz-if-match-last-modified-time")
            }
            _ => false,
        }
    }

    /// Whether the operation can name a version of its object.
    pub(crate) fn takes_version(self) -> bool {
        self.action()
            .is_some_and(|action| action.on_version() != action && self != Self::DeleteObjects)
            || matches!(
                self,
                Self::GetObjectRetention
                    | Self::PutObjectRetention
                    | Self::GetObjectLegalHold
                    | Self::PutObjectLegalHold
            )
    }

    /// Whether the operation writes an object or a part of one.
    pub(crate) fn writes_object(self) -> bool {
        matches!(self.action(), Some(Action::PutObject | Action::CopyObject))
    }

    /// The action that the client needs, unless any key suffices.
    pub(crate) fn action(self) -> Option<Action> {
        Some(match self {
            Self::ListBuckets => return None,
            Self::GetObject | Self::HeadObject => Action::GetObject,
            Self::PutObject
            | Self::PostObject
            | Self::CreateMultipartUpload
            | Self::UploadPart
            | Self::CompleteMultipartUpload => Action::PutObject,
            Self::CopyObject | Self::UploadPartCopy => Action::CopyObject,
            Self::DeleteObject | Self::DeleteObjects => Action::DeleteObject,
            Self::ListObjects | Self::ListObjectsV2 => Action::ListBucket,
            Self::ListObjectVersions => Action::ListBucketVersions,
            Self::ListMultipartUploads => Action::ListBucketMultipartUploads,
            Self::ListParts => Action::ListMultipartUploadParts,
            Self::GetBucketCors => Action::GetBucketCORS,
            Self::PutBucketCors | Self::DeleteBucketCors => Action::PutBucketCORS,
            Self::GetBucketEncryption => Action::GetEncryptionConfiguration,
            Self::GetBucketLifecycle => Action::GetLifecycleConfiguration,
            Self::PutBucketLifecycle | Self::DeleteBucketLifecycle => {
                Action::PutLifecycleConfiguration
            }
            Self::GetObjectLockConfiguration => Action::GetBucketObjectLockConfiguration,
            Self::PutObjectLockConfiguration => Action::PutBucketObjectLockConfiguration,
            Self::GetPublicAccessBlock => Action::GetBucketPublicAccessBlock,
            Self::PutPublicAccessBlock | Self::DeletePublicAccessBlock => {
                Action::PutBucketPublicAccessBlock
            }
            Self::PutBucketTagging | Self::DeleteBucketTagging => Action::PutBucketTagging,
            Self::AbortMultipartUpload => Action::AbortMultipartUpload,
            Self::CreateBucket => Action::CreateBucket,
            Self::DeleteBucket => Action::DeleteBucket,
            Self::HeadBucket => Action::HeadBucket,
            Self::GetBucketAcl => Action::GetBucketAcl,
            Self::PutBucketAcl => Action::PutBucketAcl,
            Self::GetBucketLocation => Action::GetBucketLocation,
            Self::GetBucketPolicy => Action::GetBucketPolicy,
            Self::PutBucketPolicy => Action::PutBucketPolicy,
            Self::DeleteBucketPolicy => Action::DeleteBucketPolicy,
            Self::GetBucketPolicyStatus => Action::GetBucketPolicyStatus,
            Self::GetBucketTagging => Action::GetBucketTagging,
            Self::GetBucketVersioning => Action::GetBucketVersioning,
            Self::PutBucketVersioning => Action::PutBucketVersioning,
            Self::GetObjectAcl => Action::GetObjectAcl,
            Self::PutObjectAcl => Action::PutObjectAcl,
            Self::GetObjectAttributes => Action::GetObjectAttributes,
            Self::GetObjectLegalHold => Action::GetObjectLegalHold,
            Self::PutObjectLegalHold => Action::PutObjectLegalHold,
            Self::GetObjectRetention => Action::GetObjectRetention,
            Self::PutObjectRetention => Action::PutObjectRetention,
            Self::GetObjectTagging => Action::GetObjectTagging,
            Self::PutObjectTagging => Action::PutObjectTagging,
            Self::DeleteObjectTagging => Action::DeleteObjectTagging,
        })
    }
}
