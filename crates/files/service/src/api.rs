//! Declares the service's routes on the admin port.
#![expect(missing_docs, reason = "the dashboard's routes are internal")]

use quorate_contracts::admin::Raw;
use quorate_runtime::cluster::users::{ADMIN, BACKUP};

quorate_contracts::admin_routes! {
    pub const ROUTES;
    /// Takes, renews or ends a backup's lease on chunks; 204 if files were never used.
    LEASE = POST "/backup/files/lease/{backup}/{below}", Grant(BACKUP), Change;
    /// Records that the backup has its snapshot.
    MARK = POST "/backup/files/mark/{backup}", Grant(BACKUP), Change;
    /// The bytes of a list of extents, or 410 if no replica has them.
    READ = POST "/backup/files/read", Grant(BACKUP), Secret, Raw => Raw;
    /// Applies a restore's edits in order. Each is `size 4, replication 2, length 8`, the edit, its bytes.
    WRITE = POST "/backup/files/write", Grant(ADMIN), Change, Raw => Raw;

    // The handlers check the user's grants for files and for S3.
    ROOT = GET "/dashboard/webhdfs/v1/", User, Read;
    FILE = GET "/dashboard/webhdfs/v1/{*path}", User, Read;
    BUCKETS = GET "/dashboard/s3/", User, Read;
    S3_GET = GET "/dashboard/s3/{target}", User, Read;
    S3_PUT = PUT "/dashboard/s3/{target}", User, Change, Raw => Raw;
    S3_DELETE = DELETE "/dashboard/s3/{target}", User, Change;
    S3_SIZE = GET "/dashboard/s3/{target}/size", User, Read;
    S3_LINK = POST "/dashboard/s3/{target}/link/{seconds}", User, Secret;
}
