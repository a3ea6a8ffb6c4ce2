//! S3's errors. Status 500 means that a write may have happened, and every other status that it has not.

use quorate_namespace::ErrorKind;

use crate::xml::Xml;

/// The result of a step of a request.
pub type Result<T> = std::result::Result<T, Error>;

macro_rules! codes {
    ($($status:literal => $($code:ident)|+,)+) => {
        /// The error codes, named as in S3.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[expect(missing_docs, reason = "the names are S3's")]
        pub enum Code { $($($code,)+)+ }

        impl Code {
            /// The HTTP status.
            pub fn status(self) -> u16 {
                match self { $($(Self::$code)|+ => $status,)+ }
            }
        }
    };
}

codes! {
    400 => AuthorizationHeaderMalformed | AuthorizationQueryParametersError | BadDigest | BadRequest
        | EntityTooLarge | EntityTooSmall | IncompleteBody | InvalidArgument | InvalidBucketName | InvalidDigest
        | InvalidPart | InvalidPartOrder | InvalidPolicyDocument | InvalidRequest | InvalidRetentionPeriod | InvalidTag | InvalidURI
        | KeyTooLongError | MalformedPolicy | MalformedPOSTRequest | MalformedXML | MaxMessageLengthExceeded | MetadataTooLarge
        | RequestTimeout | XAmzContentSHA256Mismatch
        | ExpiredToken | InvalidToken | InvalidAction | InvalidIdentityToken | MalformedPolicyDocument | ValidationError,
    403 => AccessDenied | AccessForbidden | InvalidAccessKeyId | QuotaExceeded | RequestTimeTooSkewed
        | SignatureDoesNotMatch,
    404 => NoSuchBucket | NoSuchBucketPolicy | NoSuchCORSConfiguration | NoSuchKey | NoSuchLifecycleConfiguration
        | NoSuchObjectLockConfiguration | NoSuchPublicAccessBlockConfiguration
        | NoSuchTagSet | NoSuchUpload | NoSuchVersion | ObjectLockConfigurationNotFoundError
        | ServerSideEncryptionConfigurationNotFoundError,
    405 => MethodNotAllowed,
    409 => BucketAlreadyExists | BucketAlreadyOwnedByYou | BucketNotEmpty | ConditionalRequestConflict
        | InvalidBucketState | OperationAborted,
    411 => MissingContentLength,
    412 => PreconditionFailed,
    416 => InvalidRange,
    500 => InternalError,
    501 => NotImplemented,
    503 => ServiceUnavailable | SlowDown,
    507 => InsufficientStorage,
}

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    /// The machine-readable error code.
    pub code: Code,
    /// The human-readable message.
    pub message: String,
}

impl Error {
    /// Refuses a request that depends on a bucket's setting which does not decode.
    pub(crate) fn malformed_setting(name: &str) -> Self {
        quorate_namespace::Error::malformed(name).into()
    }

    /// Whether the request's credential was refused.
    pub fn is_failed_login(&self) -> bool {
        use Code::*;
        matches!(
            self.code,
            InvalidAccessKeyId
                | RequestTimeTooSkewed
                | SignatureDoesNotMatch
                | ExpiredToken
                | InvalidToken
        )
    }

    /// Whether the cluster could not answer, so that other requests would fail too.
    pub fn is_outage(&self) -> bool {
        matches!(self.code.status(), 500 | 503)
    }

    /// The body of the response.
    pub fn to_xml(&self, request_id: &str) -> Vec<u8> {
        Xml::bare("Error", |xml| {
            xml.leaf("Code", format_args!("{:?}", self.code));
            xml.leaf("Message", &self.message[..self.message.floor_char_boundary(1_000)]);
            xml.leaf("RequestId", request_id);
        })
    }
}

impl From<quorate_namespace::Error> for Error {
    fn from(quorate_namespace::Error { kind, message }: quorate_namespace::Error) -> Self {
        let code = match kind {
            ErrorKind::NotFound => Code::NoSuchKey,
            ErrorKind::NoBucket => Code::NoSuchBucket,
            ErrorKind::NoUpload => Code::NoSuchUpload,
            ErrorKind::Precondition => Code::PreconditionFailed,
            ErrorKind::Stale => Code::ConditionalRequestConflict,
            ErrorKind::Exists => Code::BucketAlreadyExists,
            ErrorKind::NotEmpty => Code::BucketNotEmpty,
            ErrorKind::InvalidPath => Code::InvalidBucketName,
            ErrorKind::NameTooLong => Code::KeyTooLongError,
            ErrorKind::InvalidArgument | ErrorKind::Acl => Code::InvalidArgument,
            ErrorKind::Denied | ErrorKind::ReadOnly | ErrorKind::Locked => Code::AccessDenied,
            ErrorKind::NoVersion => Code::NoSuchVersion,
            ErrorKind::DeleteMarker => Code::MethodNotAllowed,
            ErrorKind::NoLocks => Code::InvalidRequest,
            ErrorKind::OtherPolicy => Code::OperationAborted,
            ErrorKind::NameQuota | ErrorKind::SpaceQuota => Code::QuotaExceeded,
            ErrorKind::MemoryFull => Code::InsufficientStorage,
            ErrorKind::Fenced | ErrorKind::Unfinished => Code::ServiceUnavailable,
            ErrorKind::Snapshot | ErrorKind::NotDirectory | ErrorKind::Other => {
                Code::InvalidBucketState
            }
        };
        Self { code, message }
    }
}

/// Builds an error from a code and a formatted message.
macro_rules! error {
    ($code:ident, $($message:tt)+) => {
        $crate::error::Error { code: $crate::error::Code::$code, message: format!($($message)+) }
    };
}

/// Returns an error unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($error:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::error::error!($($error)+));
        }
    };
}

pub(crate) use {ensure, error};
