//! Reads JSON as cjson does. Unlike strict parsers, it takes any bytes in strings, and the numbers
//! of `tonumber`, such as `NaN`, `-Infinity`, `1e999` and `0x1f`.

use super::VALUE_STEPS;
use crate::call::{Done, Fault};
use crate::lua::DEPTH_MAX;
use crate::lua::execution::Execution;
use crate::lua::stack::Stack;

/// Pushes the value of a text.
pub(super) fn parse(stack: &mut Stack<'_>, execution: &mut Execution<'_, '_>, text: &[u8]) -> Done {
    // For cjson, a zero byte ends the text.
    let rest = text.split(|byte| *byte == 0).next().unwrap_or_default();
    let mut parser = Parser {
        stack,
        rest,
        bytes: rest.len(),
        unescaped: Vec::new(),
    };
    parser.value(execution, 0)?;
    match parser.peek() {
        None => Ok(()),
        Some(_) => Err(parser.expected("the end")),
    }
}

struct Parser<'a, 'v> {
    stack: &'a mut Stack<'v>,
    rest: &'a [u8],
    bytes: usize,
    /// The present string.
    unescaped: Vec<u8>,
}

impl Parser<'_, '_> {
    fn value(&mut self, execution: &mut Execution<'_, '_>, depth: usize) -> Done {
        self.stack.spend(execution, VALUE_STEPS)?;
        match self.peek() {
            Some(b'[' | b'{') if depth == DEPTH_MAX => {
                Err(self.expected(&format!("at most {DEPTH_MAX} levels")))
            }
            Some(b'[') => self.table(execution, b']', depth + 1),
            Some(b'{') => self.table(execution, b'}', depth + 1),
            Some(b'"') => self.string(),
            _ => self.word(),
        }
    }

    fn table(&mut self, execution: &mut Execution<'_, '_>, close: u8, depth: usize) -> Done {
        self.rest.split_off_first();
        let (table, mut count) = (self.stack.push_table(0, 0), 0);
        while self.peek() != Some(close) {
            if count > 0 {
                self.skip(b',', "comma or closing bracket")?;
            }
            count += 1;
            if close == b'}' {
                self.string()?;
                self.skip(b':', "colon")?;
                self.value(execution, depth)?;
                self.stack.set_field(table);
            } else {
                self.value(execution, depth)?;
                self.stack.set_item(table, count);
            }
        }
        self.rest.split_off_first();
        Ok(())
    }

    fn word(&mut self) -> Done {
        let is_inside = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.()".contains(byte);
        let (word, rest) = self
            .rest
            .split_at(self.rest.iter().take_while(is_inside).count());
        match word {
            b"null" => self.stack.push_null(),
            b"true" | b"false" => self.stack.push_boolean(word == b"true"),
            [b'.', ..] => return Err(self.expected("value")),
            _ => {
                let number = self.number(word).ok_or_else(|| self.expected("value"))?;
                self.stack.push_number(number);
            }
        }
        self.rest = rest;
        Ok(())
    }

    /// Rust and Lua round alike. Rust is faster, but lacks the hexadecimal forms.
    fn number(&mut self, word: &[u8]) -> Option<f64> {
        String::from_utf8_lossy(word).parse().ok().or_else(|| {
            let top = self.stack.top();
            self.stack.push_string(word);
            let number = self.stack.number(top + 1);
            self.stack.resize(top);
            number
        })
    }

    fn string(&mut self) -> Done {
        self.skip(b'"', "object key string")?;
        self.unescaped.clear();
        loop {
            match self.rest.split_off_first() {
                None => return Err(self.expected("the end of the string")),
                Some(b'"') => break,
                Some(b'\\') => {
                    let sign = self
                        .escape()
                        .ok_or_else(|| self.expected("a valid escape code"))?;
                    self.unescaped.extend(sign.encode_utf8(&mut [0; 4]).bytes());
                }
                Some(byte) => self.unescaped.push(*byte),
            }
        }
        self.stack.push_string(&self.unescaped);
        Ok(())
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

    fn skip(&mut self, byte: u8, name: &str) -> Done {
        if self.peek() != Some(byte) {
            return Err(self.expected(name));
        }
        self.rest.split_off_first();
        Ok(())
    }

    fn expected(&self, what: &str) -> Fault {
        let place = self.bytes - self.rest.len() + 1;
        format!("Expected {what} at character {place}").into()
    }
}
