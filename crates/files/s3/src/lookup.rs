//! Finds the version that a request names, and tells the client which one it was.

use quorate_namespace::objects::{
    Object, ObjectAnswer, ObjectQuery, Opened, Settings, Span, Stamp, VersionId, Versioning,
};

use crate::call::Call;
use crate::dates;
use crate::error::{Result, error};
use crate::host::{self, Exchange, answer};

pub(crate) const VERSION_ID: &str = "x-amz-version-id";
pub(crate) const DELETE_MARKER: &str = "x-amz-delete-marker";

pub(crate) fn parse_version(text: &str) -> Result<VersionId> {
    VersionId::parse(text).ok_or_else(|| error!(InvalidArgument, "Invalid version id specified"))
}

pub(crate) enum Lookup {
    /// An object or a delete marker.
    Found(Box<Opened>, Stamp),
    /// Nothing, in a bucket with these settings.
    Missing(Settings),
}

impl Lookup {
    pub(crate) fn settings(&self) -> &Settings {
        match self {
            Self::Found(opened, _) => &opened.settings,
            Self::Missing(settings) => settings,
        }
    }

    pub(crate) fn object(&self) -> Option<&Object> {
        match self {
            Self::Found(opened, stamp) if !stamp.is_marker => Some(&opened.object),
            _ => None,
        }
    }

    /// The id of what was found, if the bucket has versions.
    pub(crate) fn id(&self) -> Option<VersionId> {
        let Self::Found(opened, stamp) = self else { return None };
        opened.settings.contains_key(Versioning::SETTING).then(|| stamp.id())
    }

    /// The object, if the request has named this version.
    pub(crate) fn into_object(self, named: Option<VersionId>) -> Result<(Opened, Stamp)> {
        let is_versioned = self.settings().contains_key(Versioning::SETTING);
        match (self, named.filter(|id| is_versioned || *id != VersionId::Null)) {
            (Self::Found(opened, stamp), _) if !stamp.is_marker => Ok((*opened, stamp)),
            (Self::Found(..), Some(_)) => {
                Err(error!(MethodNotAllowed, "The version is a delete marker"))
            }
            (Self::Missing(_), Some(_)) => Err(error!(NoSuchVersion, "The version does not exist")),
            (_, None) => Err(error!(NoSuchKey, "The key does not exist")),
        }
    }
}

impl<E: Exchange> Call<'_, E> {
    pub(crate) async fn look_up(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        span: Span,
    ) -> Result<Lookup> {
        match host::ask(
            &*self.exchange,
            bucket,
            ObjectQuery::OpenVersion { key: key.into(), version, span },
        )
        .await?
        {
            ObjectAnswer::Version { opened, stamp } => Ok(Lookup::Found(opened, stamp)),
            other => {
                answer!(ObjectAnswer::NoVersion { settings } = other);
                Ok(Lookup::Missing(settings))
            }
        }
    }

    /// The version that the request names. The client must have been authorized.
    pub(crate) async fn open(&self, span: Span) -> Result<(Opened, Stamp)> {
        self.announce(
            self.look_up(&self.request.bucket, &self.request.key, self.version, span).await?,
        )
    }

    /// Adds the headers that say what was found.
    pub(crate) fn announce(&self, found: Lookup) -> Result<(Opened, Stamp)> {
        found.id().into_iter().for_each(|id| self.add_header(VERSION_ID, id));
        match &found {
            Lookup::Found(opened, stamp) if stamp.is_marker => {
                self.add_header(DELETE_MARKER, true);
                self.add_header("last-modified", dates::http(opened.object.modified_ms));
            }
            Lookup::Found(..) => {}
            Lookup::Missing(_) => self.add_header(DELETE_MARKER, false),
        }
        found.into_object(self.version)
    }
}
