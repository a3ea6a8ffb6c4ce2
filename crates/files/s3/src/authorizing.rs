//! Authorizes requests: loads the bucket's rules, and passes them to [`Rules::decide`].
//!
//! Most requests read the bucket first. To save that round trip, a download is judged by the settings
//! that come with its object. Other common requests that a grant allows are judged by the cached
//! policy, and their first call to the namespace fails if that policy is stale.

use std::rc::Rc;

use bytes::Bytes;
use quorate_namespace::objects::{
    Lock, LockSettings, ObjectAnswer, ObjectQuery, POLICY_SETTING, Settings, Span, Tags, VersionId,
};

use crate::access::{AccessRequest, Action, Block, BucketRules, Client, Denial, Policy, Rules};
use crate::acl::{self, Access};
use crate::call::Call;
use crate::error::{Code, Error, Result, ensure, error};
use crate::host::{self, AccessKey, Exchange, Refusal, answer};
use crate::lookup::Lookup;
use crate::request::Request;
use crate::routes::Operation::{self, *};
use crate::{attributes, locks};

const BYPASS: &str = "x-amz-bypass-governance-retention";

fn denied() -> Error {
    error!(AccessDenied, "Access Denied")
}

impl<'a> AccessRequest<'a> {
    pub(crate) fn on(self, key: &'a str, version: Option<VersionId>) -> Self {
        let action = if version.is_some() { self.action.on_version() } else { self.action };
        Self { action, key, version, ..self }
    }
}

impl<E: Exchange> Call<'_, E> {
    /// Whether the client may take an action on what the request names, apart from its version.
    pub(crate) fn question(&self, action: Action) -> AccessRequest<'_> {
        let request = &self.request;
        let client = Client {
            key: self.identity.key.as_ref(),
            address: self.exchange.client_address(),
            has_tls: self.exchange.has_tls(),
            unix_ms: self.exchange.unix_ms(),
            request,
        };
        AccessRequest {
            client,
            action,
            bucket: &request.bucket,
            key: if action.is_listing() {
                request.parameter("prefix").unwrap_or_default()
            } else {
                &request.key
            },
            version: None,
            existing: None,
            headers: request,
            new_tags: None,
            new_lock: Lock::default(),
        }
    }

    /// Authorizes the request. Some operations need more information first, and authorize themselves later.
    pub(crate) async fn authorize(&mut self, operation: Operation) -> Result<()> {
        match (operation, operation.action()) {
            (GetObject | HeadObject | PostObject, _) => {}
            (_, None) => {
                let may_list =
                    |key: &&AccessKey| key.policy.as_ref().is_none_or(|it| it.may_list_buckets());
                self.identity.key.as_ref().filter(may_list).ok_or_else(denied)?;
            }
            (_, Some(action)) if self.assume(operation, action)? => {}
            (_, Some(action)) => Box::pin(self.authorize_again(operation, action)).await?,
        }
        if let Some(owner) = self.request.header("x-amz-expected-bucket-owner") {
            ensure!(
                Box::pin(self.bucket()).await?.owner == owner,
                AccessDenied,
                "The bucket has another owner"
            );
        }
        Ok(())
    }

    /// Tries to allow a request by the key's grants and the cached policy.
    fn assume(&self, operation: Operation, action: Action) -> Result<bool> {
        let is_common = matches!(
            operation,
            PutObject | UploadPart | DeleteObject | HeadBucket | ListObjects | ListObjectsV2
        );
        let is_plain = self.version.is_none()
            && !self
                .request
                .headers
                .keys()
                .any(|name| name.as_str().starts_with("x-amz-object-lock-"))
            && acl::of_header(&self.request)?.is_none_or(|it| it == Access::Private);
        let policy = self.exchange.settings().policies.get(&self.request.bucket);
        if !is_common || !is_plain || policy.as_ref().is_some_and(|it| it.reads_tags()) {
            return Ok(false);
        }
        let tags = attributes::tags_of_request(&self.request)?;
        let question = AccessRequest { new_tags: Some(&tags), ..self.question(action) };
        let rules = Rules { settings: &Settings::new(), policy: policy.as_deref() };
        let is_allowed = question.is_granted() && rules.decide(&question).is_ok();
        let digest = || policy.map(|it| it.digest.clone()).unwrap_or_default();
        self.assumed.replace(is_allowed.then(digest));
        Ok(is_allowed)
    }

    async fn authorize_again(&mut self, operation: Operation, action: Action) -> Result<()> {
        self.rules = self.read_rules(action).await?;
        self.version = self.rules.get().version(self.version);
        if matches!(
            operation,
            DeleteObjects | PutObjectTagging | PutObjectRetention | PutObjectLegalHold
        ) {
            return self.check_before_body(action);
        }
        self.permit_operation(&self.rules, operation, action).await
    }

    /// Authorizes the request again, because the policy that has allowed it was stale.
    pub(crate) async fn reauthorize(&self) -> Result<()> {
        self.assumed.take();
        let operation = Operation::of(&self.request)?;
        let action = operation.action().ok_or_else(denied)?;
        self.permit_operation(&self.read_rules(action).await?, operation, action).await
    }

    async fn permit_operation(
        &self,
        rules: &BucketRules,
        operation: Operation,
        action: Action,
    ) -> Result<()> {
        if operation.writes_object() {
            let tags = attributes::tags_of_request(&self.request)?;
            return self.permit_write(rules, action, &self.request, &tags).await;
        }
        let question = self.question(action);
        let question = question.on(question.key, self.version);
        self.permit(rules, question).await?;
        match operation {
            DeleteObject if self.version.is_some() => self.permit_bypass(rules, question).await,
            _ => Ok(()),
        }
    }

    /// Refuses a client early if neither a grant nor a policy could allow its request, so that it cannot make
    /// the node read a body.
    fn check_before_body(&self, action: Action) -> Result<()> {
        let has_grant =
            self.identity.key.as_ref().is_some_and(|key| key.reaches(&self.request.bucket));
        if has_grant || self.rules.policy.is_some() {
            Ok(())
        } else {
            self.judge(self.rules.get(), &self.question(action))
        }
    }

    /// A new object's lock and a public ACL each need a further permission.
    pub(crate) async fn permit_write(
        &self,
        rules: &BucketRules,
        action: Action,
        headers: &Request,
        tags: &Tags,
    ) -> Result<()> {
        let new_lock = locks::of_request(headers, self.exchange.unix_ms())?;
        let question =
            AccessRequest { headers, new_tags: Some(tags), new_lock, ..self.question(action) };
        let access = acl::of_header(headers)?.unwrap_or(Access::Private);
        let actions = [
            Some(action),
            (access > Access::Private).then_some(Action::PutPublicObject),
            new_lock.retention.map(|_| Action::PutObjectRetention),
            new_lock.legal_hold.map(|_| Action::PutObjectLegalHold),
        ];
        for action in actions.into_iter().flatten() {
            self.permit(rules, AccessRequest { action, ..question }).await?;
        }
        check_unblocked(&rules.settings, access)
    }

    /// Fails if the request bypasses governance mode, and may not.
    pub(crate) async fn permit_bypass(
        &self,
        rules: &BucketRules,
        question: AccessRequest<'_>,
    ) -> Result<()> {
        if !self.bypasses_governance()? {
            return Ok(());
        }
        self.permit(rules, AccessRequest { action: Action::BypassGovernanceRetention, ..question })
            .await
    }

    /// Whether the request bypasses governance mode. Some clients always ask for that, so it counts
    /// only in a bucket with object lock.
    pub(crate) fn bypasses_governance(&self) -> Result<bool> {
        let has_locks = self.rules.settings.contains_key(LockSettings::SETTING);
        Ok(locks::flag(&self.request, BYPASS)? && has_locks)
    }

    /// Like [`Self::judge`], but first reads the object if the policy asks for its tags.
    pub(crate) async fn permit(
        &self,
        rules: &BucketRules,
        question: AccessRequest<'_>,
    ) -> Result<()> {
        if !(question.action.is_on_object()
            && rules.policy.as_ref().is_some_and(|it| it.reads_tags()))
        {
            return self.judge(rules.get(), &question);
        }
        let found =
            Box::pin(self.look_up(question.bucket, question.key, question.version, Span::NOTHING))
                .await?;
        self.judge(rules.get(), &AccessRequest { existing: found.object(), ..question })
    }

    pub(crate) fn judge(&self, rules: Rules<'_>, question: &AccessRequest<'_>) -> Result<()> {
        rules.decide(question).map_err(|denial| self.refuse(question, &denial))
    }

    /// Notes a refusal for the key's user, and returns its error.
    fn refuse(&self, question: &AccessRequest<'_>, denial: &Denial) -> Error {
        let Some(key) = &self.identity.key else { return denied() };
        let bucket = question.bucket;
        let is_insider = key.reaches(bucket);
        let cause = match denial {
            Denial::Ungranted => None,
            // An additional grant would not help, because the session's policy would still refuse the
            // request.
            Denial::Narrowed => {
                return error!(
                    AccessDenied,
                    "Access Denied: the session's policy does not allow s3:{}",
                    question.action.name()
                );
            }
            Denial::Statement(name, action) => {
                Some(format!("statement {name} of the bucket's policy denies s3:{}", action.name()))
            }
            Denial::Blocked => Some("the bucket blocks public access".into()),
        };
        // Do not reveal a bucket's rules to a key that has no grant in that bucket.
        let cause = if is_insider || matches!(denial, Denial::Blocked) { cause } else { None };
        self.exchange.note_refusal(Refusal {
            operation: self.operation,
            bucket,
            key: if is_insider { question.key } else { "" },
            cause: cause.as_deref(),
            is_final: is_insider && matches!(denial, Denial::Statement(..)),
        });
        cause.map_or_else(denied, |cause| error!(AccessDenied, "Access Denied: {cause}"))
    }

    /// The rules of the request's bucket. A missing bucket has none.
    pub(crate) async fn read_rules(&self, action: Action) -> Result<BucketRules> {
        match host::bucket(&*self.exchange, &self.request.bucket).await {
            Ok(bucket) => {
                let policy = self.policy_of(&self.request.bucket, &bucket.settings).await?;
                Ok(BucketRules { settings: bucket.settings, policy })
            }
            Err(error) if error.code != Code::NoSuchBucket => Err(error),
            Err(error) if self.identity.key.is_none() && action.can_be_public() => Err(error),
            Err(_) => {
                self.exchange.settings().policies.set(&self.request.bucket, None);
                Ok(BucketRules::default())
            }
        }
    }

    /// The policy that a bucket's settings name, or a newer one.
    pub(crate) async fn policy_of(
        &self,
        bucket: &str,
        settings: &Settings,
    ) -> Result<Option<Rc<Policy>>> {
        let cache = &self.exchange.settings().policies;
        let cached = cache.get(bucket);
        let wanted = settings.get(POLICY_SETTING);
        if cached.as_ref().map(|it| &it.digest) == wanted {
            return Ok(cached);
        }
        let stored =
            if wanted.is_some() { Box::pin(self.stored_policy(bucket)).await? } else { None };
        let policy = stored.map(|(digest, document)| Rc::new(Policy::load(digest, &document)));
        cache.set(bucket, policy.clone());
        Ok(policy)
    }

    /// The digest and the document of a bucket's policy.
    pub(crate) async fn stored_policy(&self, bucket: &str) -> Result<Option<(Bytes, Bytes)>> {
        answer!(
            ObjectAnswer::Policy { digest, document } =
                host::ask(&*self.exchange, bucket, ObjectQuery::Policy).await?
        );
        Ok((!digest.is_empty()).then_some((digest, document)))
    }

    /// Looks up a version for a download or a copy, if the client may read it. A client learns that a
    /// key is missing only if it may list that key.
    pub(crate) async fn look_up_readable(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        span: Span,
    ) -> Result<(Lookup, Option<Rc<Policy>>)> {
        let question = AccessRequest { bucket, key, ..self.question(Action::GetObject) };
        let may_see_missing_bucket =
            question.is_granted() || (self.identity.key.is_none() && bucket == self.request.bucket);
        let found = match self.look_up(bucket, key, version, span).await {
            Err(error) if error.code == Code::NoSuchBucket && !may_see_missing_bucket => {
                return Err(self.refuse(&question, &Denial::Ungranted));
            }
            found => found?,
        };
        let policy = self.policy_of(bucket, found.settings()).await?;
        let rules = Rules { settings: found.settings(), policy: policy.as_deref() };
        let question = match found.object() {
            existing @ Some(_) => {
                AccessRequest { existing, ..question.on(key, rules.version(version)) }
            }
            None => AccessRequest { action: Action::ListBucket, ..question },
        };
        self.judge(rules, &question)?;
        Ok((found, policy))
    }
}

/// Refuses a public ACL in a bucket that blocks them.
pub(crate) fn check_unblocked(settings: &Settings, access: Access) -> Result<()> {
    let is_blocked =
        access > Access::Private && Block::of(settings).is_some_and(|it| it.refuses_acls);
    ensure!(
        !is_blocked,
        AccessDenied,
        "Access Denied: the bucket blocks public ACLs; its owner can allow them with DeletePublicAccessBlock"
    );
    Ok(())
}
