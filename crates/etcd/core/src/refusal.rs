//! All client-visible errors. Codes and messages match etcd's, because clients compare the text.
//!
//! The golden test is in `tests/suite/store/errors.rs`. The discriminants must never change, because
//! snapshots store them in cached replies.

use thiserror::Error;

/// A gRPC status code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Code {
    /// The caller cancelled the call.
    Canceled = 1,
    /// No other code applies.
    Unknown = 2,
    /// The request can never succeed.
    InvalidArgument = 3,
    /// The deadline passed. The call may or may not have taken effect.
    DeadlineExceeded = 4,
    /// The requested entity does not exist.
    NotFound = 5,
    /// The call has already been executed.
    AlreadyExists = 6,
    /// The caller lacks permission.
    PermissionDenied = 7,
    /// A limit was reached.
    ResourceExhausted = 8,
    /// The current state does not allow the operation.
    FailedPrecondition = 9,
    /// An argument is outside the valid range.
    OutOfRange = 11,
    /// The operation is not supported.
    Unimplemented = 12,
    /// An internal error occurred.
    Internal = 13,
    /// Try again later. The call may or may not have taken effect.
    Unavailable = 14,
    /// Data was lost or corrupted.
    DataLoss = 15,
    /// The caller's token is not valid.
    Unauthenticated = 16,
}

impl Code {
    const ALL: [Self; 15] = [
        Self::Canceled,
        Self::Unknown,
        Self::InvalidArgument,
        Self::DeadlineExceeded,
        Self::NotFound,
        Self::AlreadyExists,
        Self::PermissionDenied,
        Self::ResourceExhausted,
        Self::FailedPrecondition,
        Self::OutOfRange,
        Self::Unimplemented,
        Self::Internal,
        Self::Unavailable,
        Self::DataLoss,
        Self::Unauthenticated,
    ];

    /// Converts a number to a code. Unrecognized numbers map to `Unknown`.
    pub fn from_number(number: u8) -> Self {
        Self::ALL.into_iter().find(|code| *code as u8 == number).unwrap_or(Self::Unknown)
    }
}

macro_rules! refusals {
    ($($number:literal $name:ident $code:ident $text:literal;)*) => {
        /// The reason why a request failed. The `Display` output is etcd's error message.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Error)]
        #[repr(u8)]
        pub enum Refusal {
            $(#[doc = $text] #[error($text)] $name = $number,)*
        }

        impl Refusal {
            /// All variants.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The error's gRPC status code.
            pub fn code(self) -> Code {
                match self { $(Self::$name => Code::$code,)* }
            }

            /// The error message.
            pub fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// Converts a discriminant to a refusal.
            pub fn from_u8(number: u8) -> Option<Self> {
                match number { $($number => Some(Self::$name),)* _ => None }
            }
        }
    };
}

refusals! {
    // Errors 17 and 24 use the code `Unknown`, although etcd's error list assigns other codes to
    // them. etcd servers send only the message for these errors, so their clients also see
    // `Unknown`.
    1 EmptyKey InvalidArgument "etcdserver: key is not provided";
    2 KeyNotFound InvalidArgument "etcdserver: key not found";
    3 ValueProvided InvalidArgument "etcdserver: value is provided";
    4 LeaseProvided InvalidArgument "etcdserver: lease is provided";
    5 TooManyOps InvalidArgument "etcdserver: too many operations in txn request";
    6 DuplicateKey InvalidArgument "etcdserver: duplicate key given in txn request";
    7 InvalidSortOption InvalidArgument "etcdserver: invalid sort option";
    8 Compacted OutOfRange "etcdserver: mvcc: required revision has been compacted";
    9 FutureRevision OutOfRange "etcdserver: mvcc: required revision is a future revision";
    10 NoSpace ResourceExhausted "etcdserver: mvcc: database space exceeded";
    11 LeaseNotFound NotFound "etcdserver: requested lease not found";
    12 LeaseExists FailedPrecondition "etcdserver: lease already exists";
    13 LeaseTtlTooLarge OutOfRange "etcdserver: too large lease TTL";
    14 WatchCanceled Canceled "etcdserver: watch canceled";
    15 MemberExists FailedPrecondition "etcdserver: member ID already exist";
    16 PeerUrlExists FailedPrecondition "etcdserver: Peer URLs already exists";
    17 MemberNotEnoughStarted Unknown "etcdserver: re-configuration failed due to not enough started members";
    18 MemberBadUrls InvalidArgument "etcdserver: given member URLs are invalid";
    19 MemberNotFound NotFound "etcdserver: member not found";
    20 MemberNotLearner FailedPrecondition "etcdserver: can only promote a learner member";
    21 LearnerNotReady FailedPrecondition "etcdserver: can only promote a learner member which is in sync with leader";
    22 TooManyLearners FailedPrecondition "etcdserver: too many learner members in cluster";
    23 RequestTooLarge InvalidArgument "etcdserver: request is too large";
    24 TooManyRequests Unknown "etcdserver: too many requests";
    25 RootUserNotExist FailedPrecondition "etcdserver: root user does not exist";
    26 RootRoleNotExist FailedPrecondition "etcdserver: root user does not have root role";
    27 UserAlreadyExists FailedPrecondition "etcdserver: user name already exists";
    28 UserEmpty InvalidArgument "etcdserver: user name is empty";
    29 UserNotFound FailedPrecondition "etcdserver: user name not found";
    30 RoleAlreadyExists FailedPrecondition "etcdserver: role name already exists";
    31 RoleNotFound FailedPrecondition "etcdserver: role name not found";
    32 RoleEmpty InvalidArgument "etcdserver: role name is empty";
    33 AuthFailed InvalidArgument "etcdserver: authentication failed, invalid user ID or password";
    34 PermissionNotGiven InvalidArgument "etcdserver: permission not given";
    35 PermissionDenied PermissionDenied "etcdserver: permission denied";
    36 RoleNotGranted FailedPrecondition "etcdserver: role is not granted to the user";
    37 PermissionNotGranted FailedPrecondition "etcdserver: permission is not granted to the role";
    38 AuthNotEnabled FailedPrecondition "etcdserver: authentication is not enabled";
    39 InvalidAuthToken Unauthenticated "etcdserver: invalid auth token";
    40 InvalidAuthManagement InvalidArgument "etcdserver: invalid auth management";
    41 AuthOldRevision InvalidArgument "etcdserver: revision of auth store is old";
    42 NoLeader Unavailable "etcdserver: no leader";
    43 NotLeader FailedPrecondition "etcdserver: not leader";
    44 LeaderChanged Unavailable "etcdserver: leader changed";
    45 Stopped Unavailable "etcdserver: server stopped";
    46 Timeout Unavailable "etcdserver: request timed out";
    47 TimeoutLeaderFailed Unavailable "etcdserver: request timed out, possibly due to previous leader failure";
    48 TimeoutConnectionLost Unavailable "etcdserver: request timed out, possibly due to connection lost";
    49 Unhealthy Unavailable "etcdserver: unhealthy cluster";
    50 Corrupt DataLoss "etcdserver: corrupt cluster";
    51 NotSupportedForLearner FailedPrecondition "etcdserver: rpc not supported for learner";
    52 BadLeaderTransferee FailedPrecondition "etcdserver: bad leader transferee";
    53 NotSupported Unimplemented "etcdserver: not supported by this server";
    54 VerifyOnly Unknown "auth: token signing attempted with verify-only key";
    55 InvalidDowngradeTarget InvalidArgument "etcdserver: invalid downgrade target version";
    56 NoInflightDowngrade FailedPrecondition "etcdserver: no inflight downgrade job";
    57 NoPasswordUser Unknown "auth: authentication failed, password was given for no password user";
    // Quorate's exactly-once errors (KV-4). Every error except `DoneBefore` means that the call had
    // no effect. `NoRoom` guarantees this only for the current attempt.
    100 ClientUnknown FailedPrecondition "quorate: client id is not open or has expired";
    101 ClientExpired FailedPrecondition "quorate: client id has expired and cannot be opened again";
    102 TooManyClients ResourceExhausted "quorate: too many client ids are open";
    103 BeyondWindow FailedPrecondition "quorate: sequence is beyond the client's window";
    104 Acknowledged FailedPrecondition "quorate: sequence was acknowledged before";
    105 DoneBefore AlreadyExists "quorate: done before, and the reply was too large to keep";
    106 BadTag InvalidArgument "quorate: malformed client id or sequence";
    // Quorate's client (`Clerk`) reports this error if the server does not support client ids.
    107 CallsNotCounted Unimplemented "the server does not count its clients' calls, as Quorate's do, so that a write could take effect twice";
    108 NoRoom Unavailable "quorate: the disks are full; whether an earlier try was done is not known";
    // Quorate's limits. Each message names the key of `[etcd]` that raises the limit.
    109 TooManyKeys ResourceExhausted "quorate: the request would examine more keys than request_keys_max allows; read or delete a smaller range";
    110 ReplyTooLarge ResourceExhausted "quorate: the reply would exceed reply_memory_bytes; set a limit, use a smaller range, or leave out prev_kv";
    111 RepliesFull ResourceExhausted "quorate: replies that clients have not read fill reply_memory_bytes; try again later";
    112 ReplyDropped Unavailable "quorate: the write was done, but its reply was dropped, because unread replies fill reply_memory_bytes";
    113 RequestsFull ResourceExhausted "quorate: open streams and requests fill request_memory_bytes; try again later";
    114 WatchesFull ResourceExhausted "quorate: watches fill watch_memory_bytes; cancel some";
    115 EventsFull ResourceExhausted "quorate: watch responses that clients have not read fill event_memory_bytes";
    116 RevisionTooLarge ResourceExhausted "quorate: the events of one revision exceed reply_memory_bytes; read the keys and watch again";
    117 LeaseTooLarge ResourceExhausted "quorate: the lease has as many keys as request_keys_max allows to delete at once; use another lease";
    118 TooManyLeases ResourceExhausted "quorate: there are as many leases as request_keys_max allows; revoke some";
    119 TooManyUsers ResourceExhausted "quorate: there are as many users, roles and permissions as request_keys_max allows; delete some";
    120 TooManyAlarms ResourceExhausted "quorate: 256 alarms are raised, which is the limit; disarm some";
    121 ClientsFull ResourceExhausted "quorate: client ids fill their quarter of data_memory_bytes; idle ones expire after client_idle_ms";
    122 CachedRepliesFull Unavailable "quorate: cached replies fill their quarter of data_memory_bytes; earlier calls must be acknowledged first";
    123 TooManyEvents ResourceExhausted "quorate: one revision has more events than request_keys_max allows; read the keys and watch again";
    124 ReplyLost Unavailable "quorate: the write was done, but its large reply was lost while this member caught up";
    125 Importing Unavailable "quorate: an import into these keys is unfinished; try again later";
    126 ShareFull ResourceExhausted "quorate: the store is 90 % full, and the rest is kept for prefixes that hold less; delete keys and compact, or raise quota_bytes and data_memory_bytes";
}
