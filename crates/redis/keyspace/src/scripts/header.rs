//! The first line of a script or library, such as `#!lua flags=no-writes` or `#!lua name=queue`.

use crate::error::Result;

/// The flags that a script or function declares.
#[derive(Clone, Copy)]
pub(crate) struct Flags(u8);

impl Flags {
    /// The flag names, indexed by bit position. Only the first two have an effect in Quorate.
    const NAMES: [&str; 5] =
        ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

    /// Parses flag names. On failure, returns the first unknown name.
    pub(super) fn parse<'a>(mut names: impl Iterator<Item = &'a str>) -> Result<Self, &'a str> {
        names.try_fold(Self(0), |flags, name| {
            let bit = Self::NAMES.iter().position(|known| known.eq_ignore_ascii_case(name));
            Ok(Self(flags.0 | 1 << bit.ok_or(name)?))
        })
    }

    pub(crate) fn names(self) -> Vec<&'static str> {
        (0..Self::NAMES.len())
            .filter(|bit| self.0 >> bit & 1 == 1)
            .map(|bit| Self::NAMES[bit])
            .collect()
    }

    pub(super) fn may_write(self) -> bool {
        self.0 & 0b01 == 0
    }

    pub(super) fn allows_oom(self) -> bool {
        self.0 & 0b10 != 0
    }
}

/// Returns the code after the header. The header's line break is included, so that line numbers are
/// preserved.
pub(super) fn body(text: &[u8]) -> &[u8] {
    &text[length(text).unwrap_or(0)..]
}

pub(super) fn script_flags(text: &[u8]) -> Result<Option<Flags>> {
    if !text.starts_with(b"#!") {
        return Ok(None);
    }
    let (engine, options) = parse(text).ok_or("ERR Invalid script shebang")?;
    if engine != "lua" {
        return Err(format!("ERR Unexpected engine in script shebang: #!{engine}").into());
    }
    let mut names = Vec::new();
    for option in &options {
        let list = option
            .strip_prefix("flags=")
            .ok_or_else(|| format!("ERR Unknown lua shebang option: {option}"))?;
        names.extend(list.split_terminator(','));
    }
    Flags::parse(names.into_iter())
        .map(Some)
        .map_err(|name| format!("ERR Unexpected flag in script shebang: {name}").into())
}

pub(super) fn library_name(text: &[u8]) -> Result<String> {
    if !text.starts_with(b"#!") {
        return Err("ERR Missing library metadata".into());
    }
    let (engine, options) = parse(text).ok_or("ERR Invalid library metadata")?;
    let mut name = None;
    for option in &options {
        let given = option.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name"));
        let (_, value) =
            given.ok_or_else(|| format!("ERR Invalid metadata value given: {option}"))?;
        if name.replace(value).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("ERR Engine '{engine}' not found").into());
    }
    Ok(name.to_owned())
}

fn length(text: &[u8]) -> Option<usize> {
    text.starts_with(b"#!").then(|| memchr::memchr(b'\n', text))?
}

/// Returns the engine name and the options, with quotes removed. Splitting on whitespace is safe,
/// because no valid option contains a space.
fn parse(text: &[u8]) -> Option<(String, Vec<String>)> {
    let line = String::from_utf8_lossy(&text[..length(text)?]);
    let mut words = line.split_ascii_whitespace().map(|word| word.replace(['"', '\''], ""));
    Some((words.next()?.split_off("#!".len()), words.collect()))
}
