//! Reads JSON as cjson does. Unlike strict parsers, it takes any bytes in strings, and the numbers
//! of `tonumber`, such as `NaN`, `-Infinity`, `1e999` and `0x1f`.

use mlua::{Error, Lua, Result, Table, Value};

use crate::redis::lua::DEPTH_MAX;

pub(super) fn parse(lua: &Lua, text: &[u8]) -> Result<Value> {
    // For cjson, a zero byte ends the text.
    let rest = text.split(|byte| *byte == 0).next().unwrap_or_default();
    let mut parser = Parser {
        lua,
        rest,
        bytes: rest.len(),
    };
    let value = parser.value(0)?;
    match parser.peek() {
        None => Ok(value),
        Some(_) => Err(parser.expected("the end")),
    }
}

struct Parser<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
    bytes: usize,
}

impl Parser<'_> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        match self.peek() {
            Some(b'[' | b'{') if depth == DEPTH_MAX => {
                Err(self.expected(&format!("at most {DEPTH_MAX} levels")))
            }
            Some(b'[') => self.table(b']', depth + 1).map(Value::Table),
            Some(b'{') => self.table(b'}', depth + 1).map(Value::Table),
            Some(b'"') => self.string(),
            _ => self.word(),
        }
    }

    fn table(&mut self, close: u8, depth: usize) -> Result<Table> {
        self.rest.split_off_first();
        let (table, mut count) = (self.lua.create_table()?, 0);
        while self.peek() != Some(close) {
            if count > 0 {
                self.skip(b',', "comma or closing bracket")?;
            }
            count += 1;
            let mut key = Value::Integer(count);
            if close == b'}' {
                key = self.string()?;
                self.skip(b':', "colon")?;
            }
            table.raw_set(key, self.value(depth)?)?;
        }
        self.rest.split_off_first();
        Ok(table)
    }

    fn word(&mut self) -> Result<Value> {
        let is_inside = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.()".contains(byte);
        let (word, rest) = self
            .rest
            .split_at(self.rest.iter().take_while(is_inside).count());
        let value = match word {
            b"null" => Some(Value::NULL),
            b"true" | b"false" => Some(Value::Boolean(word == b"true")),
            [b'.', ..] => None,
            _ => self.number(word)?.map(Value::Number),
        };
        let value = value.ok_or_else(|| self.expected("value"))?;
        self.rest = rest;
        Ok(value)
    }

    /// Rust and Lua round alike. Rust is faster, but lacks the hexadecimal forms.
    fn number(&self, word: &[u8]) -> Result<Option<f64>> {
        match String::from_utf8_lossy(word).parse() {
            Ok(number) => Ok(Some(number)),
            Err(_) => self
                .lua
                .coerce_number(Value::String(self.lua.create_string(word)?)),
        }
    }

    fn string(&mut self) -> Result<Value> {
        self.skip(b'"', "object key string")?;
        let mut bytes = Vec::new();
        loop {
            match self.rest.split_off_first() {
                None => return Err(self.expected("the end of the string")),
                Some(b'"') => return self.lua.create_string(bytes).map(Value::String),
                Some(b'\\') => {
                    let sign = self
                        .escape()
                        .ok_or_else(|| self.expected("a valid escape code"))?;
                    bytes.extend(sign.encode_utf8(&mut [0; 4]).bytes());
                }
                Some(byte) => bytes.push(*byte),
            }
        }
    }

    fn escape(&mut self) -> Option<char> {
        let letter = self.rest.split_off_first()?;
        if *letter != b'u' {
            let at = super::ESCAPES.iter().position(|it| it == letter)?;
            return Some(super::ESCAPED[at].into());
        }
        let first = self.utf16_unit()?;
        char::from_u32(first.into()).or_else(|| {
            self.rest = self.rest.strip_prefix(b"\\u")?;
            char::decode_utf16([first, self.utf16_unit()?]).next()?.ok()
        })
    }

    fn utf16_unit(&mut self) -> Option<u16> {
        let mut unit = [0; 2];
        hex::decode_to_slice(self.rest.split_off(..4)?, &mut unit).ok()?;
        Some(u16::from_be_bytes(unit))
    }

    /// The next byte after white space.
    fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\t' | b'\n' | b'\r', rest @ ..] = self.rest {
            self.rest = rest;
        }
        self.rest.first().copied()
    }

    fn skip(&mut self, byte: u8, name: &str) -> Result<()> {
        if self.peek() != Some(byte) {
            return Err(self.expected(name));
        }
        self.rest.split_off_first();
        Ok(())
    }

    fn expected(&self, what: &str) -> Error {
        let place = self.bytes - self.rest.len() + 1;
        Error::runtime(format!("Expected {what} at character {place}"))
    }
}
