//! A bucket's versioning and object lock, and the locks of single versions.

use bytes::Bytes;
use quorate_namespace::objects::{Lock, LockSettings, ObjectChange, Span, Terms, Versioning};

use crate::access::{AccessRequest, Action, HOMES};
use crate::call::{Call, SMALL_BODY_BYTES};
use crate::error::{Code, Result, ensure, error};
use crate::host::Exchange;
use crate::response::{Response, document, empty};
use crate::xml::Child::{Text, Unsupported};
use crate::xml::{Element, malformed};
use crate::{locks, rules};

const ROOT: &str = "VersioningConfiguration";
/// A flag among a bucket's settings, which says that versioning was suspended while the bucket had no
/// versions. Such a bucket reports the status `Suspended`, and otherwise works like one without versioning.
const SUSPENDED: &str = "versioning-suspended";

/// Whether a document enables versioning, or else suspends it.
fn parse(body: &[u8]) -> Result<bool> {
    let root = Element::parse(body, ROOT)?;
    root.only(&[
        Text("Status"),
        Text("MfaDelete"),
        Unsupported("ExcludedPrefixes"),
        Unsupported("ExcludeFolders"),
    ])?;
    ensure!(
        matches!(root.text("MfaDelete"), None | Some("Disabled")),
        NotImplemented,
        "MfaDelete is not supported"
    );
    match root.required("Status")? {
        "Enabled" => Ok(true),
        "Suspended" => Ok(false),
        _ => Err(malformed("Status must be Enabled or Suspended")),
    }
}

impl<E: Exchange> Call<'_, E> {
    pub(super) async fn versioning(&self) -> Result<Response> {
        let settings = self.bucket().await?.settings;
        let is_enabled = Versioning::of(&settings)?.map(|it| it.is_enabled);
        let is_enabled = is_enabled.or(settings.contains_key(SUSPENDED).then_some(false));
        let status = is_enabled.map(|it| if it { "Enabled" } else { "Suspended" });
        Ok(document(ROOT, |xml| xml.optional("Status", status)))
    }

    pub(super) async fn put_versioning(&mut self) -> Result<Response> {
        let is_enabled = parse(&self.body(SMALL_BODY_BYTES).await?)?;
        if self.request.is_dry_run() {
            return self.try_versioning(is_enabled).await.map(|()| empty(200));
        }
        let old = Versioning::of(&self.bucket().await?.settings)?;
        if !is_enabled {
            return self.suspend_versioning(old).await.map(|()| empty(200));
        }
        self.check_enabling(old)?;
        self.change(ObjectChange::SetVersioning { is_enabled }).await.map(|()| empty(200))
    }

    async fn try_versioning(&self, is_enabled: bool) -> Result<()> {
        let settings = match self.bucket().await {
            Err(error) if error.code == Code::NoSuchBucket => Default::default(),
            bucket => bucket?.settings,
        };
        if is_enabled {
            return self.check_enabling(Versioning::of(&settings)?);
        }
        let has_locks = settings.contains_key(LockSettings::SETTING);
        ensure!(!has_locks, InvalidBucketState, "A bucket with object lock needs versioning");
        Ok(())
    }

    fn check_enabling(&self, old: Option<Versioning>) -> Result<()> {
        if old.is_none() {
            self.check_not_homes()?;
        }
        let dormant = self.rules.settings.get(rules::SETTING).and_then(|it| rules::dormant(it));
        if let Some(id) = dormant {
            return Err(error!(
                InvalidBucketState,
                "The lifecycle rule {id:?} deletes old versions, and was stored when it had no effect; \
                 put the lifecycle configuration again to confirm it, or delete it"
            ));
        }
        Ok(())
    }

    /// Suspends versioning. Only S3 can change a versioned bucket, so this also tries to turn versioning off
    /// completely if it was never enabled, or if the bucket holds the users' homes.
    async fn suspend_versioning(&self, old: Option<Versioning>) -> Result<()> {
        let mark = ObjectChange::Configure { name: SUSPENDED.into(), value: Some(Bytes::new()) };
        let Some(old) = old else { return self.change(mark).await };
        self.change(ObjectChange::SetVersioning { is_enabled: false }).await?;
        if old.since_ms.is_none() || self.request.bucket == HOMES {
            self.change(mark).await?;
            self.change(ObjectChange::EndVersioning).await?;
        }
        Ok(())
    }

    pub(super) fn check_not_homes(&self) -> Result<()> {
        ensure!(
            self.request.bucket != HOMES,
            InvalidBucketState,
            "The bucket {HOMES} holds the users' homes, which versioning would close to jobs and WebHDFS"
        );
        Ok(())
    }

    pub(super) async fn lock_configuration(&self) -> Result<Response> {
        let settings = LockSettings::of(&self.bucket().await?.settings)?;
        let response = settings.map(|it| locks::configuration_document(it.default));
        response.ok_or_else(|| {
            error!(ObjectLockConfigurationNotFoundError, "The bucket does not have object lock")
        })
    }

    pub(super) async fn put_lock_configuration(&mut self) -> Result<Response> {
        let default = locks::parse_configuration(&self.body(SMALL_BODY_BYTES).await?)?;
        if !self.rules.settings.contains_key(LockSettings::SETTING) {
            self.check_not_homes()?;
        }
        self.change(ObjectChange::EnableLocks { default }).await.map(|()| empty(200))
    }

    async fn require_locks(&self) -> Result<()> {
        let has_locks = self.rules.settings.contains_key(LockSettings::SETTING);
        if !has_locks {
            self.bucket().await?;
        }
        ensure!(has_locks, InvalidRequest, "The bucket does not have object lock");
        Ok(())
    }

    async fn lock(&self) -> Result<Lock> {
        self.require_locks().await?;
        Ok(self.open(Span::NOTHING).await?.1.lock)
    }

    pub(super) async fn retention(&self) -> Result<Response> {
        let response = self.lock().await?.retention.map(locks::retention_document);
        response
            .ok_or_else(|| error!(NoSuchObjectLockConfiguration, "The version has no retention"))
    }

    pub(super) async fn legal_hold(&self) -> Result<Response> {
        let is_on = self.lock().await?.legal_hold;
        let response =
            is_on.map(|it| document("LegalHold", |xml| xml.leaf("Status", locks::hold_name(it))));
        response
            .ok_or_else(|| error!(NoSuchObjectLockConfiguration, "The version has no legal hold"))
    }

    pub(super) async fn put_retention(&mut self) -> Result<Response> {
        let retention =
            locks::parse_retention(&self.body(SMALL_BODY_BYTES).await?, self.exchange.unix_ms())?;
        let question =
            self.question(Action::PutObjectRetention).on(&self.request.key, self.version);
        let question = AccessRequest { new_lock: Lock { retention, legal_hold: None }, ..question };
        self.permit(&self.rules, question).await?;
        self.permit_bypass(&self.rules, question).await?;
        self.require_locks().await?;
        let change = ObjectChange::SetRetention { key: self.key(), retention };
        self.change_with(change, self.terms_for_locked(self.version)?).await.map(|()| empty(200))
    }

    pub(super) async fn put_legal_hold(&mut self) -> Result<Response> {
        let is_on = locks::parse_legal_hold(&self.body(SMALL_BODY_BYTES).await?)?;
        let question =
            self.question(Action::PutObjectLegalHold).on(&self.request.key, self.version);
        let new_lock = Lock { retention: None, legal_hold: Some(is_on) };
        self.permit(&self.rules, AccessRequest { new_lock, ..question }).await?;
        self.require_locks().await?;
        let terms = Terms { version: self.version, ..Terms::default() };
        self.change_with(ObjectChange::SetLegalHold { key: self.key(), is_on }, terms)
            .await
            .map(|()| empty(200))
    }
}
