//! S3's view of the tree. A bucket is a directory in the root, and an object is a file below it.
//!
//! The [`Edit`](crate::Edit) or [`Query`](crate::Query) names the bucket's path. The gateway decides
//! who may use a bucket, so permission bits are not checked here. Conditions are checked when the
//! edit is applied, so only one of several racing writers wins.
//!
//! | file | what it does |
//! | --- | --- |
//! | `requests`, `attributes` | changes and queries, and what is stored with an object |
//! | `stored` | decodes what is stored |
//! | `keys` | the path of each key |
//! | `buckets`, `writing`, `uploads` | the edits |
//! | `reading`, `listing` | the queries |
//! | `versioning`, `history`, `version_listing` | versions and delete markers |
//! | `arrivals` | when a file arrived at its path |
//! | `locks` | object lock |
//! | `rewinding`, `gaps` | return keys to the versions of an earlier time, unless those are gone |

mod arrivals;
mod attributes;
mod buckets;
mod gaps;
mod history;
mod keys;
mod listing;
mod locks;
#[cfg(test)]
mod model_tests;
mod reading;
mod requests;
mod rewinding;
mod stored;
mod uploads;
mod version_listing;
mod versioning;
mod writing;

pub use attributes::{Algorithm, Attributes, Checksum, Digest, Etag, Object, Parts, Tags};
pub(crate) use attributes::{keep_etag, privacy_of, without_digest};
pub use buckets::{BLOCK_OF_NEW_BUCKET, BLOCK_SETTING, POLICY_SETTING, check_settings_fit};
pub use keys::{KEY_BYTES_MAX, is_bucket_name, key_at, key_start};
pub(crate) use keys::{Paths, is_hidden};
pub use locks::{DefaultRetention, Lock, LockSettings, Period, Retention, RetentionMode};
pub use requests::{
    Bucket, Condition, Content, ListedVersion, Listing, ObjectAnswer, ObjectChange, ObjectQuery,
    Opened, Selection, Settings, Span, Target, Terms, Upload, Version, Write,
};
pub use rewinding::{LostVersions, Position, Rewind, RewindStep};
pub use versioning::{Stamp, VersionId, Versioning};
