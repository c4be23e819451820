//! Parses the value of `sasl.jaas.config`: a login module and its options.
//!
//! Errors never include a value, which may be a password.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

#[derive(Debug, PartialEq)]
enum Token {
    /// A name or a value.
    Text(String),
    Equals,
    End,
}

/// The options of the single login module in `text`.
///
/// # Errors
/// A description of the syntax error.
pub fn options(text: &str) -> Result<BTreeMap<String, String>, &'static str> {
    let mut tokens = tokens(text)?.into_iter();
    let mut options = BTreeMap::new();
    let Some(Token::Text(_)) = tokens.next() else {
        return Err("the value must begin with the name of a login module");
    };
    match tokens.next() {
        Some(Token::Text(flag)) if is_flag(&flag) => {}
        _ => return Err("the word `required` is missing after the login module"),
    }
    loop {
        let name = match tokens.next() {
            Some(Token::Text(name)) => name,
            Some(Token::End) | None => break,
            Some(Token::Equals) => return Err("an option name is missing before `=`"),
        };
        let (Some(Token::Equals), Some(Token::Text(value))) = (tokens.next(), tokens.next()) else {
            return Err("an option is not of the form name=\"value\"");
        };
        options.insert(name, value);
    }
    match tokens.next() {
        None => Ok(options),
        Some(_) => Err("unexpected text after `;`; quote any value that contains a semicolon"),
    }
}

fn is_flag(word: &str) -> bool {
    let flags = ["required", "requisite", "sufficient", "optional"];
    flags.iter().any(|flag| flag.eq_ignore_ascii_case(word))
}

fn tokens(text: &str) -> Result<Vec<Token>, &'static str> {
    let mut found = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(&c) = chars.peek() {
        match c {
            c if c.is_whitespace() => {
                chars.next();
            }
            '=' | ';' => {
                chars.next();
                found.push(if c == '=' { Token::Equals } else { Token::End });
            }
            '"' | '\'' => {
                chars.next();
                found.push(Token::Text(quoted(&mut chars, c)?));
            }
            _ => {
                let mut word = String::new();
                while let Some(c) = chars.next_if(|c| !c.is_whitespace() && !"=;\"'".contains(*c)) {
                    word.push(c);
                }
                found.push(Token::Text(word));
            }
        }
    }
    Ok(found)
}

/// Reads the rest of a quoted value, with the escapes of Java's tokenizer.
fn quoted(chars: &mut Peekable<Chars<'_>>, quote: char) -> Result<String, &'static str> {
    const OPEN: &str = "unterminated quote";
    let mut value = String::new();
    loop {
        match chars.next().ok_or(OPEN)? {
            c if c == quote => return Ok(value),
            '\\' => value.push(match chars.next().ok_or(OPEN)? {
                'a' => '\u{7}',
                'b' => '\u{8}',
                'f' => '\u{c}',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\u{b}',
                first @ '0'..='7' => {
                    // Up to three octal digits, as long as the value fits in a byte.
                    let digits_max = if first <= '3' { 2 } else { 1 };
                    let mut code = first.to_digit(8).unwrap_or(0);
                    for _ in 0..digits_max {
                        let digit = chars.next_if(|c| c.is_digit(8));
                        let Some(digit) = digit.and_then(|c| c.to_digit(8)) else {
                            break;
                        };
                        code = code * 8 + digit;
                    }
                    char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
                }
                other => other,
            }),
            '\n' | '\r' => return Err(OPEN),
            c => value.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_user_names_and_passwords() {
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        for (text, password) in [
            ("required username=\"ann\" password=\"a b;=c\";", "a b;=c"),
            ("required\n  username='ann'\n  password='a\"b' ;\n", "a\"b"),
            ("REQUIRED username=ann password=12-3$x", "12-3$x"),
            (
                "required username = \"ann\" password = \"a\\\"b\\\\c\\101\";",
                "a\"b\\cA",
            ),
        ] {
            let found = options(&format!("{module} {text}")).unwrap();
            assert_eq!(found["username"], "ann", "{text}");
            assert_eq!(found["password"], password, "{text}");
        }
    }

    #[test]
    fn malformed_config_is_rejected() {
        for text in [
            "",
            ";",
            "Module",
            "Module username=\"a\";",
            "Module required username=\"a",
            "Module required username;",
            "Module required =a;",
            "Module required username=a password=b;c;",
        ] {
            assert!(options(text).is_err(), "{text}");
        }
    }
}
