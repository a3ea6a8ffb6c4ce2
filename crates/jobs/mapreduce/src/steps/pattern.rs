//! The patterns of `grep`. Matching takes linear time.

use memchr::memmem::Finder;
use regex_automata::Input;
use regex_automata::meta::{self, Cache, Regex};
use regex_automata::util::syntax;

use crate::error::{Error, Result};
use crate::warnings::Utf8Check;

pub(crate) enum Pattern {
    Literal(Box<Finder<'static>>),
    Bytes(Expression),
    /// Matches characters. A line that is not UTF-8 is also matched by its bytes, so that `.` does
    /// not stop at a stray byte.
    Unicode(Expression, Option<Expression>),
}

impl Pattern {
    pub(crate) fn new(text: &str, is_unicode: bool) -> Result<Self> {
        if !text.contains(|c| r"\.+*?()|[]{}^$".contains(c)) {
            return Ok(Self::Literal(Box::new(Finder::new(text).into_owned())));
        }
        let bytes = Expression::new(text, false);
        // An escape such as `\xE9` asks for a byte.
        let names_byte = text
            .split(r"\x")
            .skip(1)
            .any(|rest| rest.starts_with(|c| "89abcdefABCDEF".contains(c)));
        if !is_unicode || (names_byte && bytes.is_ok()) {
            return bytes.map(Self::Bytes);
        }
        Ok(Self::Unicode(Expression::new(text, true)?, bytes.ok()))
    }

    /// Whether a pattern can miss text because that is in another encoding.
    pub(super) fn needs_utf8(text: &str) -> bool {
        let escapes = [r"\w", r"\p", r"\u", r"\U", r"\x{"];
        !text.is_ascii() || escapes.iter().any(|escape| text.contains(escape))
    }

    pub(super) fn matches(&mut self, text: &[u8], utf8: &mut Utf8Check<'_>) -> Result<bool> {
        Ok(match self {
            Self::Literal(finder) => {
                let is_found = finder.find(text).is_some();
                if !is_found && !finder.needle().is_ascii() {
                    utf8.see(text)?;
                }
                is_found
            }
            Self::Bytes(bytes) => bytes.matches(text),
            Self::Unicode(characters, bytes) => {
                characters.matches(text)
                    || (!utf8.see(text)? && bytes.as_mut().is_some_and(|it| it.matches(text)))
            }
        })
    }
}

pub(crate) struct Expression(Regex, Box<Cache>);

impl Expression {
    fn new(text: &str, is_unicode: bool) -> Result<Self> {
        let built = Regex::builder()
            .configure(meta::Config::new().utf8_empty(false).nfa_size_limit(Some(16 << 20)))
            .syntax(syntax::Config::new().unicode(is_unicode).utf8(false))
            .build(text);
        let regex = built.map_err(|error| {
            let mut cause: &dyn std::error::Error = &error;
            while let Some(deeper) = cause.source() {
                cause = deeper;
            }
            Error::Invalid(format!("the pattern `{text}` is invalid or too complex: {cause}"))
        })?;
        let cache = Box::new(regex.create_cache());
        Ok(Self(regex, cache))
    }

    fn matches(&mut self, text: &[u8]) -> bool {
        self.0.search_half_with(&mut self.1, &Input::new(text).earliest(true)).is_some()
    }
}
