//! Implements `cjson.decode`, with the same error messages as CJSON. By default it also accepts
//! `inf`, `nan`, `+1`, `01` and `0x1f`.

use mlua::{Error, Result, Table, Value};

use super::{Settings, depth_max};
use crate::lua::native::Call;
use crate::lua::run::STEPS_PER_VALUE;

pub(super) fn decode(call: &Call) -> Result<Value> {
    let text = call.string(0)?;
    let text = &*text.as_bytes();
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        return Err(Error::runtime("JSON parser does not support UTF-16 or UTF-32"));
    }
    call.run.spend_bytes(text.len())?;
    let mut decoder = Decoder { call, settings: call.run.json.get(), text, at: 0, token_at: 0 };
    let value = decoder.value(0)?;
    match decoder.token() {
        Token::End => Ok(value),
        other => Err(decoder.unexpected("the end", &other)),
    }
}

enum Token {
    Punctuation(u8),
    String(Vec<u8>),
    Number(f64),
    Boolean(bool),
    Null,
    End,
    Invalid(&'static str),
}

impl Token {
    fn name(&self) -> &'static str {
        match self {
            Self::Punctuation(b'{') => "T_OBJ_BEGIN",
            Self::Punctuation(b'}') => "T_OBJ_END",
            Self::Punctuation(b'[') => "T_ARR_BEGIN",
            Self::Punctuation(b']') => "T_ARR_END",
            Self::Punctuation(b':') => "T_COLON",
            Self::Punctuation(_) => "T_COMMA",
            Self::String(_) => "T_STRING",
            Self::Number(_) => "T_NUMBER",
            Self::Boolean(_) => "T_BOOLEAN",
            Self::Null => "T_NULL",
            Self::End => "T_END",
            Self::Invalid(problem) => problem,
        }
    }
}

struct Decoder<'a> {
    call: &'a Call<'a>,
    settings: Settings,
    text: &'a [u8],
    at: usize,
    /// The offset of the most recent token, or of the error if that token is invalid.
    token_at: usize,
}

impl Decoder<'_> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.call.run.spend(2 * STEPS_PER_VALUE)?;
        match self.token() {
            Token::String(text) => self.call.new_string(&text),
            Token::Number(number) => Ok(Value::Number(number)),
            Token::Boolean(boolean) => Ok(Value::Boolean(boolean)),
            Token::Null => Ok(Value::NULL),
            Token::Punctuation(b'[') => self.entries(b']', depth + 1).map(Value::Table),
            Token::Punctuation(b'{') => self.entries(b'}', depth + 1).map(Value::Table),
            other => Err(self.unexpected("value", &other)),
        }
    }

    /// Parses the rest of an array or object.
    fn entries(&mut self, close: u8, depth: usize) -> Result<Table> {
        let table = self.new_table(depth)?;
        self.skip_space();
        let mut index = 1.0;
        let mut closed = self.skip(&[close]);
        while !closed {
            let key = if close == b']' { Value::Number(index) } else { self.key()? };
            table.raw_set(key, self.value(depth)?)?;
            index += 1.0;
            closed = self.separator(close)? == close;
        }
        Ok(table)
    }

    fn new_table(&self, depth: usize) -> Result<Table> {
        if depth > self.settings.decode_depth_max.min(depth_max(self.call.run)) {
            return Err(Error::runtime(format!(
                "Found too many nested data structures ({depth}) at character {}",
                self.at
            )));
        }
        self.call.run.spend(4 * STEPS_PER_VALUE)?;
        self.call.lua.create_table()
    }

    fn key(&mut self) -> Result<Value> {
        let key = match self.token() {
            Token::String(key) => key,
            other => return Err(self.unexpected("object key string", &other)),
        };
        match self.token() {
            Token::Punctuation(b':') => self.call.new_string(&key),
            other => Err(self.unexpected("colon", &other)),
        }
    }

    fn separator(&mut self, close: u8) -> Result<u8> {
        match self.token() {
            Token::Punctuation(byte) if byte == b',' || byte == close => Ok(byte),
            other if close == b']' => Err(self.unexpected("comma or array end", &other)),
            other => Err(self.unexpected("comma or object end", &other)),
        }
    }

    fn unexpected(&self, wanted: &str, found: &Token) -> Error {
        let found = found.name();
        let at = self.token_at + 1;
        Error::runtime(format!("Expected {wanted} but found {found} at character {at}"))
    }

    fn token(&mut self) -> Token {
        self.skip_space();
        self.token_at = self.at;
        match self.peek() {
            0 => Token::End,
            byte @ (b'{' | b'}' | b'[' | b']' | b':' | b',') => {
                self.at += 1;
                Token::Punctuation(byte)
            }
            b'"' => self.string(),
            b'-' | b'0'..=b'9' => {
                self.number().map_or(Token::Invalid("invalid number"), Token::Number)
            }
            _ if self.skip(b"true") => Token::Boolean(true),
            _ if self.skip(b"false") => Token::Boolean(false),
            _ if self.skip(b"null") => Token::Null,
            b'.' => Token::Invalid("invalid token"),
            _ => self.number().map_or(Token::Invalid("invalid token"), Token::Number),
        }
    }

    fn number(&mut self) -> Option<f64> {
        while matches!(self.peek(), b'+' | b'-' | b'.') || self.peek().is_ascii_alphanumeric() {
            self.at += 1;
        }
        let word = str::from_utf8(&self.text[self.token_at..self.at]).ok()?;
        let (sign, digits) = word.strip_prefix('-').map_or((1.0, word), |digits| (-1.0, digits));
        match digits.as_bytes() {
            [b'1'..=b'9', ..] | [b'0'] | [b'0', b'.' | b'e' | b'E', ..] => word.parse().ok(),
            _ if !self.settings.decode_invalid => None,
            [b'0', b'x' | b'X', ..] => {
                Some(sign * u64::from_str_radix(&digits[2..], 16).ok()? as f64)
            }
            _ => word.parse().ok(),
        }
    }

    fn string(&mut self) -> Token {
        let mut text = Vec::new();
        self.at += 1;
        while !self.skip(b"\"") {
            let start = self.at;
            if let Err(problem) = self.character(&mut text) {
                self.token_at = start;
                return Token::Invalid(problem);
            }
        }
        Token::String(text)
    }

    fn character(&mut self, text: &mut Vec<u8>) -> std::result::Result<(), &'static str> {
        let (byte, length) = match self.text[self.at..] {
            [] | [0, ..] => return Err("unexpected end of string"),
            [b'\\', b'u', ..] => {
                let character = self.code_point().ok_or("invalid unicode escape code")?;
                text.extend(character.encode_utf8(&mut [0; 4]).bytes());
                return Ok(());
            }
            [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (byte, 2),
            [b'\\', b'b', ..] => (0x08, 2),
            [b'\\', b'f', ..] => (0x0c, 2),
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', ..] => return Err("invalid escape code"),
            [byte, ..] => (byte, 1),
        };
        text.push(byte);
        self.at += length;
        Ok(())
    }

    /// Parses one `\uXXXX` escape, or two that form a surrogate pair.
    fn code_point(&mut self) -> Option<char> {
        char::decode_utf16(std::iter::from_fn(|| self.code_unit())).next()?.ok()
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.text[self.at..].strip_prefix(b"\\u")?.get(..4)?;
        self.at += 6;
        digits
            .iter()
            .try_fold(0, |unit, &digit| Some(unit << 4 | char::from(digit).to_digit(16)? as u16))
    }

    /// The next byte, or 0 at the end.
    fn peek(&self) -> u8 {
        self.text.get(self.at).copied().unwrap_or(0)
    }

    fn skip(&mut self, word: &[u8]) -> bool {
        let found = self.text[self.at..].starts_with(word);
        self.at += if found { word.len() } else { 0 };
        found
    }

    fn skip_space(&mut self) {
        while matches!(self.peek(), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
    }
}
