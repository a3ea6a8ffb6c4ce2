//! Object lock. A version under a legal hold or a retention cannot be deleted.
//!
//! A retention ends by the time in an edit, and only if the gateway's node has an agreed time.
//! Compliance mode must also outlast a jump of a majority's clocks. Each bucket therefore has a
//! *steady clock*, which the leader advances regularly, and which counts no step of more than a day.

use quorate_contracts::wire_format;

use super::requests::{Settings, Terms};
use super::stored::decode;
use super::versioning::{Stamp, Versioning};
use crate::codec::{Ordered, encoded};
use crate::command::{DONE, Edit, Outcome};
use crate::error::{Result, ensure, error};
use crate::inode::Inode;
use crate::state::Namespace;

const DAY_MS: i64 = 86_400_000;
/// If the time advances by more than this between two ticks, the step counts as a clock jump.
const STEP_MS_MAX: u64 = DAY_MS.unsigned_abs();

/// The retention mode, which decides whether a retention can be bypassed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetentionMode {
    /// A client with the permission to bypass governance mode can shorten the retention.
    Governance,
    /// Nobody can shorten the retention.
    Compliance,
}
wire_format!(Ordered: enum RetentionMode { 1 => Governance, 2 => Compliance });

/// Protects a version for a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    /// Who can shorten it.
    pub mode: RetentionMode,
    /// When it ends.
    pub until_ms: i64,
    /// The same moment on the bucket's steady clock. The namespace sets it.
    steady_until_ms: i64,
}
wire_format!(Ordered: struct Retention { mode, until_ms, steady_until_ms });

impl Retention {
    /// Creates a retention for a request. The namespace fills in `steady_until_ms`.
    pub fn new(mode: RetentionMode, until_ms: i64) -> Self {
        Self { mode, until_ms, steady_until_ms: until_ms }
    }
}

/// What protects a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lock {
    /// The retention, which may have ended.
    pub retention: Option<Retention>,
    /// Whether the legal hold is on, if it has ever been set.
    pub legal_hold: Option<bool>,
}
wire_format!(Ordered: struct Lock { retention, legal_hold });

/// The length of a default retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are the units")]
pub enum Period {
    Days(u32),
    Years(u32),
}
wire_format!(Ordered: enum Period { 1 => Days(count), 2 => Years(count) });

impl Period {
    /// Years include as many leap days as they can have.
    fn length_ms(self) -> i64 {
        DAY_MS.saturating_mul(match self {
            Self::Days(days) => days.into(),
            Self::Years(years) => 365 * i64::from(years) + i64::from(years.div_ceil(4)),
        })
    }
}

/// The retention of the versions that are written without one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DefaultRetention {
    /// Who can shorten it.
    pub mode: RetentionMode,
    /// How long it lasts after the write.
    pub period: Period,
}
wire_format!(Ordered: struct DefaultRetention { mode, period });

/// The state of a bucket with object lock. It cannot be turned off again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LockSettings {
    /// The default retention.
    pub default: Option<DefaultRetention>,
    /// The time at which the steady clock was last advanced.
    ticked_ms: i64,
    /// The sum of all clock jumps up to `ticked_ms`. The steady clock is behind the wall clock by this
    /// amount.
    jumped_ms: i64,
}
wire_format!(Ordered: struct LockSettings { default, ticked_ms, jumped_ms });

impl LockSettings {
    /// The name of the bucket's setting.
    pub const SETTING: &str = "object-lock";

    /// Reads a bucket's settings.
    pub fn of(settings: &Settings) -> Result<Option<Self>> {
        decode(Self::SETTING, settings.get(Self::SETTING))
    }

    /// The settings of a bucket that has object lock from its creation.
    pub fn for_new_bucket(unix_ms: i64) -> Settings {
        let versioning = Versioning { is_enabled: true, since_ms: Some(unix_ms) };
        let locks = Self { ticked_ms: unix_ms, ..Self::default() };
        Settings::from([
            (Versioning::SETTING.into(), encoded(&versioning).into()),
            (Self::SETTING.into(), encoded(&locks).into()),
        ])
    }

    /// A bucket's settings, with the steady clock advanced to the time of an edit.
    fn at(bucket: &Inode, edit: &Edit) -> Result<Option<Self>> {
        let Some(stored) = decode::<Self>(Self::SETTING, bucket.setting(Self::SETTING))? else {
            return Ok(None);
        };
        let step_ms = edit.unix_ms.saturating_sub(stored.ticked_ms);
        let jump_ms = if step_ms.unsigned_abs() > STEP_MS_MAX { step_ms } else { 0 };
        let jumped_ms = stored.jumped_ms.saturating_add(jump_ms);
        Ok(Some(Self { ticked_ms: edit.unix_ms, jumped_ms, ..stored }))
    }

    fn required(bucket: &Inode, edit: &Edit) -> Result<Self> {
        Self::at(bucket, edit)?
            .ok_or_else(|| error!(NoLocks, "The bucket does not have object lock"))
    }

    fn steady_ms(&self, unix_ms: i64) -> i64 {
        unix_ms.saturating_sub(self.jumped_ms)
    }

    fn begin(&self, retention: Retention) -> Retention {
        Retention { steady_until_ms: self.steady_ms(retention.until_ms), ..retention }
    }

    /// Fails unless the retention has ended or is bypassed.
    fn check_ended(&self, retention: Retention, terms: &Terms) -> Result<()> {
        let is_compliance = retention.mode == RetentionMode::Compliance;
        if !is_compliance && terms.bypasses_governance {
            return Ok(());
        }
        let mode = if is_compliance { "compliance" } else { "governance" };
        let is_past = self.ticked_ms >= retention.until_ms;
        ensure!(is_past, Locked, "The version is protected by object lock, in {mode} mode");
        ensure!(
            terms.is_time_agreed,
            Locked,
            "The version stays protected by object lock while the cluster's time is in doubt"
        );
        let left_ms = retention.steady_until_ms.saturating_sub(self.steady_ms(self.ticked_ms));
        ensure!(
            !is_compliance || left_ms <= 0,
            Locked,
            "The version is protected by object lock for another {} s, because compliance mode \
             counts no jump of the cluster's time",
            left_ms.unsigned_abs().div_ceil(1_000)
        );
        Ok(())
    }
}

/// Returns a new version's lock: the requested one, with the bucket's default retention as a fallback.
pub(super) fn of_new_version(bucket: &Inode, edit: &Edit, asked: Lock) -> Result<Lock> {
    if asked == Lock::default() && bucket.setting(LockSettings::SETTING).is_none() {
        return Ok(asked);
    }
    let settings = LockSettings::required(bucket, edit)?;
    let by_default = settings.default.map(|DefaultRetention { mode, period }| {
        Retention::new(mode, edit.unix_ms.saturating_add(period.length_ms()))
    });
    Ok(Lock { retention: asked.retention.or(by_default).map(|it| settings.begin(it)), ..asked })
}

/// Fails if a version is protected.
pub(super) fn check_deletable(
    bucket: &Inode,
    edit: &Edit,
    lock: Lock,
    terms: &Terms,
) -> Result<()> {
    let Some(settings) = LockSettings::at(bucket, edit)? else { return Ok(()) };
    ensure!(lock.legal_hold != Some(true), Locked, "The version is protected by a legal hold");
    lock.retention.map_or(Ok(()), |retention| settings.check_ended(retention, terms))
}

impl Namespace {
    pub(super) fn enable_locks(
        &mut self,
        edit: &Edit,
        default: Option<DefaultRetention>,
    ) -> Outcome {
        let bucket = self.bucket(&edit.path)?;
        let is_enabled = bucket.versioning()?.is_some_and(|it| it.is_enabled);
        ensure!(is_enabled, Other, "Object lock needs versioning to be enabled");
        let first = LockSettings { ticked_ms: edit.unix_ms, ..LockSettings::default() };
        let settings =
            LockSettings { default, ..LockSettings::at(&bucket, edit)?.unwrap_or(first) };
        self.store_setting(edit, LockSettings::SETTING, encoded(&settings).into())?;
        DONE
    }

    pub(super) fn tick(&mut self, edit: &Edit) -> Outcome {
        let settings = LockSettings::required(&self.bucket(&edit.path)?, edit)?;
        self.store_setting(edit, LockSettings::SETTING, encoded(&settings).into())?;
        DONE
    }

    /// Anyone who may set a retention may extend it. Every other change needs the old one to end.
    pub(super) fn set_retention(
        &mut self,
        edit: &Edit,
        key: &str,
        retention: Option<Retention>,
        terms: &Terms,
    ) -> Outcome {
        let settings = LockSettings::required(&self.bucket(&edit.path)?, edit)?;
        self.amend_version(edit, key, terms, |inode| {
            let mut stamp = Stamp::of(inode)?;
            let mut new = retention.map(|it| settings.begin(it));
            match (stamp.lock.retention, &mut new) {
                (Some(old), Some(new)) if new.mode == old.mode && new.until_ms >= old.until_ms => {
                    new.steady_until_ms = new.steady_until_ms.max(old.steady_until_ms);
                }
                (Some(old), _) => settings.check_ended(old, terms)?,
                (None, _) => {}
            }
            stamp.lock.retention = new;
            stamp.store(&mut inode.xattrs);
            Ok(())
        })
    }

    pub(super) fn set_legal_hold(
        &mut self,
        edit: &Edit,
        key: &str,
        is_on: bool,
        terms: &Terms,
    ) -> Outcome {
        LockSettings::required(&self.bucket(&edit.path)?, edit)?;
        self.amend_version(edit, key, terms, |inode| {
            let mut stamp = Stamp::of(inode)?;
            stamp.lock.legal_hold = Some(is_on);
            stamp.store(&mut inode.xattrs);
            Ok(())
        })
    }
}
