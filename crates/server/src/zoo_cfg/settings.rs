//! The settings of a `zoo.cfg`. Reading a setting removes it, so only unsupported settings remain
//! at the end.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use quorate_bulk::text;
use quorate_runtime::config::ConfigError;

use super::properties::{self, Property};

/// A key/value pair and the file and line where it is defined.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    pub(super) key: String,
    pub(super) text: String,
    line: usize,
    path: PathBuf,
}

impl Setting {
    pub(super) fn wrong(&self, cause: impl Into<String>) -> ConfigError {
        ConfigError::AtLine { path: self.path.clone(), line: self.line, cause: cause.into() }
    }

    /// Builds an error that quotes the setting and then gives the cause.
    pub(super) fn refused(&self, cause: &str) -> ConfigError {
        self.wrong(format!("{}: {cause}", self.shown()))
    }

    /// Formats the setting as `key=value` for messages. Passwords are omitted.
    pub(super) fn shown(&self) -> String {
        let Self { key, text, .. } = self;
        if key.to_ascii_lowercase().contains("password") {
            key.clone()
        } else {
            format!("{key}={text}")
        }
    }

    fn no_number(&self) -> ConfigError {
        self.wrong(format!("{} is not a number", self.shown()))
    }

    /// Parses a boolean, ignoring case. A misspelt value is an error, although ZooKeeper sometimes reads it as false.
    pub(super) fn flag(&self) -> Result<bool, ConfigError> {
        let word = self.text.to_ascii_lowercase();
        word.parse().map_err(|_| self.refused("write `true` or `false`"))
    }

    /// Resolves an IP address or host name.
    pub(super) fn address(&self) -> Result<IpAddr, ConfigError> {
        let found = resolve(&self.text, 0).map(|address| address.ip());
        found.ok_or_else(|| self.refused("cannot resolve this host name"))
    }
}

/// The settings of a file.
#[derive(Debug)]
pub(super) struct Settings {
    path: PathBuf,
    values: BTreeMap<String, Setting>,
}

/// The prefix that most settings have when they are given as Java system properties.
const JAVA_PREFIX: &str = "zookeeper.";

impl Settings {
    pub(super) fn read(path: &Path) -> Result<Self, ConfigError> {
        let bytes = std::fs::File::open(path)
            .and_then(|file| text::read_bytes(file, text::BYTES_MAX))
            .map_err(|error| ConfigError::Unreadable { path: path.to_path_buf(), error })?;
        // Try UTF-8 first, because editors usually write it. Fall back to ISO 8859-1, which Java
        // uses for properties files.
        let text = String::from_utf8(bytes).unwrap_or_else(|error| {
            error.as_bytes().iter().map(|byte| char::from(*byte)).collect()
        });
        let read = properties::parse(&text).map_err(|(line, cause)| ConfigError::AtLine {
            path: path.to_path_buf(),
            line,
            cause,
        })?;
        // A key without the prefix overrides the prefixed one, regardless of their order.
        let (prefixed, plain): (Vec<_>, Vec<_>) =
            read.into_iter().partition(|property| property.key.trim().starts_with(JAVA_PREFIX));
        let setting = |Property { key, value, line }| {
            let key = key.trim();
            let key = key.strip_prefix(JAVA_PREFIX).unwrap_or(key).to_owned();
            let text = value.trim().to_owned();
            (key.clone(), Setting { key, text, line, path: path.to_path_buf() })
        };
        let values = prefixed.into_iter().chain(plain).map(setting).collect();
        Ok(Self { path: path.to_path_buf(), values })
    }

    /// Merges in another file, whose settings take precedence.
    pub(super) fn extend(&mut self, other: Self) {
        self.values.extend(other.values);
    }

    pub(super) fn take(&mut self, key: &str) -> Option<Setting> {
        self.values.remove(key)
    }

    /// Removes and returns all settings whose keys start with this prefix, sorted by key.
    pub(super) fn take_all(&mut self, prefix: &str) -> Vec<Setting> {
        let taken = self.values.extract_if(.., |key, _| key.starts_with(prefix));
        taken.map(|(_, setting)| setting).collect()
    }

    /// The settings that have not been consumed yet.
    pub(super) fn rest(&self) -> impl Iterator<Item = &Setting> {
        self.values.values()
    }

    pub(super) fn take_required(&mut self, key: &str) -> Result<Setting, ConfigError> {
        match self.values.remove(key) {
            Some(setting) if setting.text.is_empty() => {
                Err(setting.wrong(format!("`{key}` has no value")))
            }
            Some(setting) => Ok(setting),
            None => {
                Err(ConfigError::Invalid(format!("{}: `{key}` is missing", self.path.display())))
            }
        }
    }

    pub(super) fn take_number<T: FromStr>(&mut self, key: &str) -> Result<Option<T>, ConfigError> {
        let Some(setting) = self.take(key) else { return Ok(None) };
        setting.text.parse().map(Some).map_err(|_| setting.no_number())
    }

    /// Consumes a numeric setting. A value of -1 selects the default.
    pub(super) fn take_number_or_default<T: FromStr>(
        &mut self,
        key: &str,
    ) -> Result<Option<T>, ConfigError> {
        if self.values.get(key).is_some_and(|setting| setting.text == "-1") {
            self.values.remove(key);
        }
        self.take_number(key)
    }

    /// Consumes a numeric setting. As with Java's `Integer.decode`, the value can be decimal,
    /// hexadecimal or octal.
    pub(super) fn take_decoded<T: TryFrom<i64>>(
        &mut self,
        key: &str,
    ) -> Result<Option<T>, ConfigError> {
        let Some(setting) = self.take(key) else { return Ok(None) };
        let text = setting.text.to_ascii_lowercase();
        let hexadecimal = text.strip_prefix("0x").or(text.strip_prefix('#'));
        let number = match (hexadecimal, text.strip_prefix('0')) {
            (Some(digits), _) => i64::from_str_radix(digits, 16),
            (None, Some(digits)) if !digits.is_empty() => i64::from_str_radix(digits, 8),
            _ => text.parse(),
        };
        let number = number.ok().and_then(|number| T::try_from(number).ok());
        number.map(Some).ok_or_else(|| setting.no_number())
    }

    /// Consumes a setting that specifies a limit. Zero and negative values mean no limit.
    pub(super) fn take_limit(&mut self, key: &str) -> Result<Option<usize>, ConfigError> {
        Ok(self.take_number::<i64>(key)?.map(|limit| usize::try_from(limit).unwrap_or(0)))
    }

    pub(super) fn take_flag(&mut self, key: &str) -> Result<bool, ConfigError> {
        self.take(key).map_or(Ok(false), |setting| setting.flag())
    }

    /// Consumes a boolean setting. Returns the setting only if its value is true.
    pub(super) fn take_if_true(&mut self, key: &str) -> Result<Option<Setting>, ConfigError> {
        let Some(setting) = self.take(key) else { return Ok(None) };
        Ok(setting.flag()?.then_some(setting))
    }

    pub(super) fn take_address(&mut self, key: &str) -> Result<Option<IpAddr>, ConfigError> {
        self.take(key).map(|setting| setting.address()).transpose()
    }
}

/// Resolves a host, preferring IPv4 as Java does.
pub(super) fn resolve(host: &str, port: u16) -> Option<SocketAddr> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if host.is_empty() {
        return None;
    }
    let found: Vec<SocketAddr> = (host, port).to_socket_addrs().ok()?.collect();
    found.iter().find(|address| address.is_ipv4()).or(found.first()).copied()
}
