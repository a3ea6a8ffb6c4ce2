//! Chooses a request's operation, and refuses what that operation would otherwise ignore.

use crate::error::{Result, ensure, error};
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
    Bucket "PUT" "tagging" => PutBucketTagging,
    Bucket "PUT" "" => CreateBucket,
    Bucket "POST" "delete" => DeleteObjects,
    Bucket "POST" "" => PostObject,
    Bucket "DELETE" "cors" => DeleteBucketCors,
    Bucket "DELETE" "lifecycle" => DeleteBucketLifecycle,
    Bucket "DELETE" "tagging" => DeleteBucketTagging,
    Bucket "DELETE" "" => DeleteBucket,
    Object "GET" "acl" => GetObjectAcl,
    Object "GET" "attributes" => GetObjectAttributes,
    Object "GET" "tagging" => GetObjectTagging,
    Object "GET" "uploadId" => ListParts,
    Object "GET" "" => GetObject,
    Object "HEAD" "" => HeadObject,
    Object "PUT" "acl" => PutObjectAcl,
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
const LIMITED: [(&str, &[&str]); 6] = [
    ("x-amz-storage-class", &["STANDARD", "REDUCED_REDUNDANCY"]),
    ("x-amz-bucket-object-lock-enabled", &["false"]),
    ("x-amz-bucket-namespace", &["global"]),
    ("x-amz-object-ownership", &["ObjectWriter", "BucketOwnerPreferred"]),
    ("x-minio-extract", &["false"]),
    ("versionId", &["null"]),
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
const COMMON: [&str; 7] =
    ["x-id", "AWSAccessKeyId", "Signature", "Expires", "content-type", "content-md5", "versionId"];

/// What a client may do in a bucket. Without a grant, the bucket's access control list decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Access {
    Private,
    Read,
    Write,
    /// Everything. Only a key's grant allows this.
    Owner,
}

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

    pub(crate) fn needs(self) -> Access {
        match self {
            // The object may have a list of its own, and a form has its signature in the body.
            Self::GetObject | Self::HeadObject | Self::PostObject => Access::Private,
            Self::HeadBucket
            | Self::ListObjects
            | Self::ListObjectsV2
            | Self::ListObjectVersions => Access::Read,
            Self::PutObject
            | Self::DeleteObject
            | Self::DeleteObjects
            | Self::CreateMultipartUpload
            | Self::UploadPart
            | Self::CompleteMultipartUpload
            | Self::AbortMultipartUpload => Access::Write,
            _ => Access::Owner,
        }
    }
}
