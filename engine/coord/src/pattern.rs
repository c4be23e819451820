//! Translates regular expressions from Kafka's syntax (RE2/J) to that of the `regex` crate.
//!
//! An expression is accepted and matches exactly as in Kafka, in bounded memory and linear time.

use millrace_types::limits::{REGEX_BYTES_MAX, REGEX_PROGRAM_BYTES_MAX};
use regex::{Regex, RegexBuilder};
use std::collections::BTreeSet;

/// The largest repeat count that RE2/J accepts.
const REPEATS_MAX: u32 = 1_000;

const POSIX_CLASSES: &[&str] = &[
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

const CATEGORIES: &[&str] = &[
    "Any", "C", "Cc", "Cf", "Co", "Cs", "L", "Ll", "Lm", "Lo", "Lt", "Lu", "M", "Mc", "Me", "Mn",
    "N", "Nd", "Nl", "No", "P", "Pc", "Pd", "Pe", "Pf", "Pi", "Po", "Ps", "S", "Sc", "Sk", "Sm",
    "So", "Z", "Zl", "Zp", "Zs",
];

/// What is wrong with an expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct PatternError(pub &'static str);

/// An expression that matches whole texts only.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// # Errors
    /// The expression is invalid or too large.
    pub fn new(text: &str) -> Result<Pattern, PatternError> {
        if text.len() > REGEX_BYTES_MAX {
            return Err(PatternError("the pattern is too long"));
        }
        let translated = Translator::new(text).run()?;
        let mut builder = RegexBuilder::new(&format!("\\A(?:{translated})\\z"));
        builder.size_limit(REGEX_PROGRAM_BYTES_MAX);
        builder.dfa_size_limit(REGEX_PROGRAM_BYTES_MAX);
        let built = builder.build().map(Pattern);
        built.map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => PatternError("the compiled pattern is too large"),
            _ => PatternError("nesting is too deep, or a Unicode script is unknown"),
        })
    }

    pub fn matches(&self, text: &str) -> bool {
        self.0.is_match(text)
    }
}

/// Flags as set by `(?i)` and the like. Greediness is left out: it makes no difference when matching whole texts.
#[derive(Clone, Copy, Default)]
struct Flags {
    case_insensitive: bool,
    multi_line: bool,
    dot_matches_newline: bool,
}

impl Flags {
    /// All flags in the syntax of `regex`.
    fn text(self) -> String {
        let all = [
            ('i', self.case_insensitive),
            ('m', self.multi_line),
            ('s', self.dot_matches_newline),
        ];
        let of = |on: bool| all.iter().filter(move |(_, is_on)| *is_on == on);
        let on: String = of(true).map(|(name, _)| name).collect();
        let off: String = of(false).map(|(name, _)| name).collect();
        if off.is_empty() {
            on
        } else {
            format!("{on}-{off}")
        }
    }
}

/// The last expression that a repetition operator would apply to.
#[derive(Clone, Copy)]
struct Item {
    /// Its position in the output.
    start: usize,
    is_repeated: bool,
}

struct Group {
    start: usize,
    flags: Flags,
}

#[derive(Default)]
struct Translator<'a> {
    rest: &'a str,
    out: String,
    groups: Vec<Group>,
    names: BTreeSet<&'a str>,
    flags: Flags,
    /// The flags have changed since they were last written. They are written with the next expression, because a repetition
    /// operator that follows them applies to the expression before them.
    new_flags: bool,
    item: Option<Item>,
}

impl<'a> Translator<'a> {
    fn new(text: &'a str) -> Translator<'a> {
        Translator {
            rest: text,
            out: String::with_capacity(2 * text.len()),
            ..Translator::default()
        }
    }

    fn run(mut self) -> Result<String, PatternError> {
        let mut is_behind_repeat = false;
        while let Some(c) = self.next() {
            let repeats = match c {
                '*' => Some((0, None)),
                '+' => Some((1, None)),
                '?' => Some((0, Some(1))),
                '{' => self.repeats()?,
                _ => None,
            };
            if let Some((min, max)) = repeats {
                self.skip('?');
                if is_behind_repeat {
                    return Err(PatternError("a repetition operator follows another one"));
                }
                self.repeat(min, max)?;
                is_behind_repeat = true;
                continue;
            }
            is_behind_repeat = false;
            match c {
                '(' => self.open()?,
                ')' => self.close()?,
                '|' => {
                    self.out.push('|');
                    self.item = None;
                }
                '^' | '$' | '.' => self.put(&c.to_string()),
                '[' => {
                    let class = self.class()?;
                    self.put(&class);
                }
                '\\' => self.escaped()?,
                other => self.put(&literal(other)),
            }
        }
        if self.groups.is_empty() {
            Ok(self.out)
        } else {
            Err(PatternError("missing closing )"))
        }
    }

    fn next(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn skip(&mut self, c: char) -> bool {
        let rest = self.rest.strip_prefix(c);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Writes an expression that can be repeated.
    fn put(&mut self, text: &str) {
        self.put_flags();
        self.item = Some(Item {
            start: self.out.len(),
            is_repeated: false,
        });
        self.out.push_str(text);
    }

    fn put_flags(&mut self) {
        if std::mem::take(&mut self.new_flags) {
            let flags = format!("(?{})", self.flags.text());
            self.out.push_str(&flags);
        }
    }

    // Repetitions ----------------------------------------------------------------------------------------------------

    /// Reads the counts after `{`. None if they are not valid counts; then the `{` is a literal.
    fn repeats(&mut self) -> Result<Option<(u32, Option<u32>)>, PatternError> {
        let Some((inside, rest)) = self.rest.split_once('}') else {
            return Ok(None);
        };
        let number = |text: &str| {
            let is_number = text.bytes().all(|b| b.is_ascii_digit());
            let is_short = text == "0" || !text.starts_with('0');
            (!text.is_empty() && is_number && is_short)
                .then(|| text.parse().unwrap_or(REPEATS_MAX + 1))
        };
        let (min, max) = match inside.split_once(',') {
            None => (number(inside), Some(number(inside))),
            Some((min, "")) => (number(min), None),
            Some((min, max)) => (number(min), Some(number(max))),
        };
        let (Some(min), false) = (min, max == Some(None)) else {
            return Ok(None);
        };
        let max = max.flatten();
        if min > REPEATS_MAX || max.is_some_and(|max| max > REPEATS_MAX || max < min) {
            return Err(PatternError("invalid repeat count; the maximum is 1000"));
        }
        self.rest = rest;
        Ok(Some((min, max)))
    }

    fn repeat(&mut self, min: u32, max: Option<u32>) -> Result<(), PatternError> {
        let nothing = PatternError("nothing to repeat");
        let item = self.item.as_mut().ok_or(nothing)?;
        if item.is_repeated {
            self.out.insert_str(item.start, "(?:");
            self.out.push(')');
        }
        item.is_repeated = true;
        let max = max.map_or(String::new(), |max| max.to_string());
        self.out.push_str(&format!("{{{min},{max}}}"));
        Ok(())
    }

    // Groups ---------------------------------------------------------------------------------------------------------

    /// Reads what follows `(`. All groups become non-capturing ones.
    fn open(&mut self) -> Result<(), PatternError> {
        let before = self.flags;
        if self.skip('?') {
            let named = self.rest.strip_prefix("P<");
            if let Some(rest) = named.or_else(|| self.rest.strip_prefix('<')) {
                self.rest = rest;
                self.name()?;
            } else if !self.flags()? {
                self.new_flags = true;
                return Ok(());
            }
        }
        let after = std::mem::replace(&mut self.flags, before);
        self.put_flags();
        self.flags = after;
        self.groups.push(Group {
            start: self.out.len(),
            flags: before,
        });
        let flags = self.flags.text();
        self.out.push_str(&format!("(?{flags}:"));
        self.item = None;
        Ok(())
    }

    fn close(&mut self) -> Result<(), PatternError> {
        let group = self.groups.pop();
        let group = group.ok_or(PatternError("unexpected )"))?;
        self.out.push(')');
        self.flags = group.flags;
        self.new_flags = false;
        self.item = Some(Item {
            start: group.start,
            is_repeated: false,
        });
        Ok(())
    }

    fn name(&mut self) -> Result<(), PatternError> {
        let invalid = PatternError("invalid or duplicate group name");
        let (name, rest) = self.rest.split_once('>').ok_or(invalid)?;
        let is_word = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
        let is_name = !name.is_empty() && name.bytes().all(is_word);
        self.rest = rest;
        (is_name && self.names.insert(name)).ok_or(invalid)
    }

    /// Reads the flags after `(?`. True if they begin a group, false if they apply to the rest of the current one.
    fn flags(&mut self) -> Result<bool, PatternError> {
        let unknown = PatternError("unsupported syntax after (?");
        let (mut on, mut is_complete) = (true, true);
        loop {
            match self.next().ok_or(unknown)? {
                'i' => self.flags.case_insensitive = on,
                'm' => self.flags.multi_line = on,
                's' => self.flags.dot_matches_newline = on,
                'U' => {}
                '-' if on => {
                    (on, is_complete) = (false, false);
                    continue;
                }
                ':' if is_complete => return Ok(true),
                ')' if is_complete => return Ok(false),
                _ => return Err(unknown),
            }
            is_complete = true;
        }
    }

    // Escapes and classes --------------------------------------------------------------------------------------------

    /// Reads what follows a `\` outside a character class.
    fn escaped(&mut self) -> Result<(), PatternError> {
        if self.skip('Q') {
            let (quoted, rest) = self.rest.split_once("\\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            quoted.chars().for_each(|c| self.put(&literal(c)));
            return Ok(());
        }
        let assertion = match self.peek() {
            Some('A') => Some("\\A"),
            Some('z') => Some("\\z"),
            Some('b') => Some("(?-u:\\b)"),
            Some('B') => Some("(?-u:\\B)"),
            _ => None,
        };
        if let Some(assertion) = assertion {
            self.next();
            self.put(assertion);
            return Ok(());
        }
        match self.named_class()? {
            Some(class) => self.put(&class),
            None => {
                let c = self.character()?;
                self.put(&literal(c));
            }
        }
        Ok(())
    }

    /// Reads a named character class after a `\`, if there is one.
    fn named_class(&mut self) -> Result<Option<String>, PatternError> {
        let perl = match self.peek() {
            Some('d') => "[0-9]",
            Some('D') => "[^0-9]",
            Some('s') => "[\\t\\n\\f\\r ]",
            Some('S') => "[^\\t\\n\\f\\r ]",
            Some('w') => "[0-9A-Za-z_]",
            Some('W') => "[^0-9A-Za-z_]",
            Some('p' | 'P') => return self.unicode_class().map(Some),
            Some(_) | None => return Ok(None),
        };
        self.next();
        Ok(Some(perl.to_string()))
    }

    fn unicode_class(&mut self) -> Result<String, PatternError> {
        let unknown = PatternError("unknown character class");
        let is_not = self.next() == Some('P');
        let name = if self.skip('{') {
            let (name, rest) = self.rest.split_once('}').ok_or(unknown)?;
            self.rest = rest;
            name
        } else {
            let whole = self.rest;
            let c = self.next().ok_or(unknown)?;
            &whole[..c.len_utf8()]
        };
        let (is_not, name) = match name.strip_prefix('^') {
            Some(name) => (!is_not, name),
            None => (is_not, name),
        };
        let mut letters = name.bytes();
        // `regex` also accepts `IsGreek` and `greek` for `Greek`.
        let is_script = !name.starts_with("Is")
            && letters.next().is_some_and(|b| b.is_ascii_uppercase())
            && letters.next().is_some_and(|b| b.is_ascii_lowercase())
            && letters.all(|b| b.is_ascii_alphabetic() || b == b'_');
        let p = if is_not { 'P' } else { 'p' };
        if CATEGORIES.contains(&name) {
            Ok(format!("\\{p}{{{name}}}"))
        } else if is_script {
            Ok(format!("\\{p}{{Script={name}}}"))
        } else {
            Err(unknown)
        }
    }

    /// Reads an escaped character after a `\`.
    fn character(&mut self) -> Result<char, PatternError> {
        let unknown = PatternError("invalid escape sequence");
        let c = self.next().ok_or(PatternError("trailing backslash"))?;
        let code = match c {
            // A single digit would be a backreference.
            '1'..='7' if !self.peek().is_some_and(|c| c.is_digit(8)) => return Err(unknown),
            '0'..='7' => {
                let mut code = c.to_digit(8).unwrap_or(0);
                for _ in 0..2 {
                    let Some(digit) = self.peek().and_then(|c| c.to_digit(8)) else {
                        break;
                    };
                    self.next();
                    code = code * 8 + digit;
                }
                code
            }
            'x' => {
                let digits = if self.skip('{') {
                    let (digits, rest) = self.rest.split_once('}').ok_or(unknown)?;
                    self.rest = rest;
                    digits
                } else {
                    let (digits, rest) = self.rest.split_at_checked(2).ok_or(unknown)?;
                    self.rest = rest;
                    digits
                };
                let is_hex = digits.bytes().all(|b| b.is_ascii_hexdigit());
                let code = u32::from_str_radix(digits, 16).ok();
                code.filter(|_| is_hex).ok_or(unknown)?
            }
            'a' => 7,
            'f' => 12,
            'n' => 10,
            'r' => 13,
            't' => 9,
            'v' => 11,
            c if c.is_ascii_alphanumeric() => return Err(unknown),
            c => u32::from(c),
        };
        char::from_u32(code).ok_or(unknown)
    }

    /// Reads a character class after `[`. Characters that are special only to `regex` are escaped.
    fn class(&mut self) -> Result<String, PatternError> {
        let open = PatternError("missing closing ]");
        let mut out = String::from(if self.skip('^') { "[^" } else { "[" });
        let mut is_first = true;
        while is_first || !self.skip(']') {
            is_first = false;
            if let Some((name, rest)) = self.posix_class() {
                let plain = name.strip_prefix('^').unwrap_or(name);
                if !POSIX_CLASSES.contains(&plain) {
                    return Err(PatternError("unknown character class"));
                }
                out.push_str(&format!("[:{name}:]"));
                self.rest = rest;
                continue;
            }
            if let Some(rest) = self.rest.strip_prefix('\\') {
                let before = std::mem::replace(&mut self.rest, rest);
                if let Some(class) = self.named_class()? {
                    out.push_str(&class);
                    continue;
                }
                self.rest = before;
            }
            let low = self.class_character(open)?;
            out.push_str(&literal(low));
            let mut ahead = self.rest.chars();
            if ahead.next() == Some('-') && ahead.next().is_some_and(|c| c != ']') {
                self.next();
                let high = self.class_character(open)?;
                if high < low {
                    return Err(PatternError("invalid character range"));
                }
                out.push('-');
                out.push_str(&literal(high));
            }
        }
        out.push(']');
        Ok(out)
    }

    /// The name in `[:name:]`, and the rest after it.
    fn posix_class(&self) -> Option<(&'a str, &'a str)> {
        self.rest.strip_prefix("[:")?.split_once(":]")
    }

    fn class_character(&mut self, open: PatternError) -> Result<char, PatternError> {
        match self.next().ok_or(open)? {
            '\\' => self.character(),
            c => Ok(c),
        }
    }
}

/// A literal character, inside or outside a class.
fn literal(c: char) -> String {
    if c.is_ascii_alphanumeric() || !c.is_ascii() {
        c.to_string()
    } else {
        format!("\\x{{{:x}}}", u32::from(c))
    }
}
