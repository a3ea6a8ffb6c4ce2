//! The operations, as methods of a call that has been authorized.

mod access;
mod buckets;
mod completion;
mod copying;
mod deleting;
mod forms;
mod listing;
mod policies;
mod reading;
mod uploads;
mod versioning;
mod writing;

use buckets::TAGGING;
use listing::Style;

use crate::access::Block;
use crate::call::Call;
use crate::error::{Code, Result};
use crate::host::Exchange;
use crate::response::Response;
use crate::routes::Operation::{self, *};
use crate::{cors, rules};

impl<E: Exchange> Call<'_, E> {
    /// Rare operations are boxed, so that the future of a common one stays small.
    pub(crate) async fn execute(&mut self, operation: Operation) -> Result<Response> {
        match operation {
            GetObject | HeadObject => self.get_object().await,
            PutObject => Box::pin(self.put_object()).await,
            _ => Box::pin(self.execute_rare(operation)).await,
        }
    }

    async fn execute_rare(&mut self, operation: Operation) -> Result<Response> {
        match operation {
            GetObject | HeadObject | PutObject => unreachable!("{operation:?} is common"),
            ListBuckets => self.list_buckets().await,
            CreateBucket => self.create_bucket().await,
            HeadBucket => self.head_bucket().await,
            DeleteBucket => self.delete_bucket().await,
            GetBucketLocation => self.bucket_location().await,
            GetBucketVersioning => self.versioning().await,
            PutBucketVersioning => self.put_versioning().await,
            GetBucketAcl => self.bucket_acl().await,
            PutBucketAcl => self.put_bucket_acl().await,
            GetBucketCors => self.setting(cors::SETTING, Code::NoSuchCORSConfiguration).await,
            GetBucketLifecycle => self.lifecycle().await,
            GetBucketTagging => self.setting(TAGGING, Code::NoSuchTagSet).await,
            GetBucketPolicy => self.policy().await,
            PutBucketPolicy => self.put_policy().await,
            DeleteBucketPolicy => self.delete_policy().await,
            GetBucketPolicyStatus => self.policy_status().await,
            GetPublicAccessBlock => self.block().await,
            PutPublicAccessBlock => self.put_block().await,
            DeletePublicAccessBlock => self.delete_setting(Block::SETTING).await,
            GetBucketEncryption => {
                self.setting("encryption", Code::ServerSideEncryptionConfigurationNotFoundError)
                    .await
            }
            GetObjectLockConfiguration => self.lock_configuration().await,
            PutObjectLockConfiguration => self.put_lock_configuration().await,
            GetObjectRetention => self.retention().await,
            PutObjectRetention => self.put_retention().await,
            GetObjectLegalHold => self.legal_hold().await,
            PutObjectLegalHold => self.put_legal_hold().await,
            PutBucketCors => self.put_setting(cors::SETTING, cors::check).await,
            PutBucketLifecycle => self.put_lifecycle().await,
            PutBucketTagging => self.put_setting(TAGGING, buckets::check_tags).await,
            DeleteBucketCors => self.delete_setting(cors::SETTING).await,
            DeleteBucketLifecycle => self.delete_setting(rules::SETTING).await,
            DeleteBucketTagging => self.delete_setting(TAGGING).await,
            ListObjects => self.list_objects(Style::First).await,
            ListObjectsV2 => self.list_objects(Style::Second).await,
            ListObjectVersions => self.list_versions().await,
            GetObjectAcl => self.object_acl().await,
            GetObjectAttributes => self.object_attributes().await,
            GetObjectTagging => self.object_tags().await,
            PostObject => self.post_object().await,
            CopyObject => self.copy_object().await,
            PutObjectAcl => self.put_object_acl().await,
            PutObjectTagging => self.put_object_tags().await,
            DeleteObjectTagging => self.delete_object_tags().await,
            DeleteObject => self.delete_object().await,
            DeleteObjects => self.delete_objects().await,
            CreateMultipartUpload => self.begin_upload().await,
            UploadPart => self.upload_part().await,
            UploadPartCopy => self.copy_part().await,
            ListParts => self.list_parts().await,
            ListMultipartUploads => self.list_uploads().await,
            CompleteMultipartUpload => self.complete_upload().await,
            AbortMultipartUpload => self.abort_upload().await,
        }
    }
}
