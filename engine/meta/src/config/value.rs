//! The definition of a setting (type, default and bounds), and the parsing of its values.

use super::ConfigError;
use crate::limits;
use std::fmt;

/// The type of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigType {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    List,
    Class,
    Password,
}

impl ConfigType {
    /// The code of this type in DescribeConfigs.
    pub fn code(self) -> i8 {
        match self {
            ConfigType::Boolean => 1,
            ConfigType::String => 2,
            ConfigType::Int => 3,
            ConfigType::Short => 4,
            ConfigType::Long => 5,
            ConfigType::Double => 6,
            ConfigType::List => 7,
            ConfigType::Class => 8,
            ConfigType::Password => 9,
        }
    }

    fn name(self) -> &'static str {
        match self {
            ConfigType::Boolean => "BOOLEAN",
            ConfigType::String => "STRING",
            ConfigType::Int => "INT",
            ConfigType::Short => "SHORT",
            ConfigType::Long => "LONG",
            ConfigType::Double => "DOUBLE",
            ConfigType::List => "LIST",
            ConfigType::Class => "CLASS",
            ConfigType::Password => "PASSWORD",
        }
    }
}

/// Where a value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigSource {
    DynamicTopic,
    DynamicBroker,
    DynamicDefaultBroker,
    StaticBroker,
    Default,
    Group,
}

impl ConfigSource {
    /// The code of this source in DescribeConfigs.
    pub fn code(self) -> i8 {
        match self {
            ConfigSource::DynamicTopic => 1,
            ConfigSource::DynamicBroker => 2,
            ConfigSource::DynamicDefaultBroker => 3,
            ConfigSource::StaticBroker => 4,
            ConfigSource::Default => 5,
            ConfigSource::Group => 8,
        }
    }
}

/// A constraint on values beyond their type.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Rule {
    Any,
    AtLeast(i64),
    Between(i64, i64),
    /// A number from 0 to 1.
    Ratio,
    /// One of these texts.
    OneOf(&'static [&'static str]),
    /// One of these texts in any case. Stored as spelled here.
    AnyCase(&'static [&'static str]),
    /// Text that is not empty.
    NotEmpty,
    /// A list of any of these. Repeated items are dropped.
    SubsetOf(&'static [&'static str]),
    /// A gzip level, or -1 for the codec's default.
    GzipLevel,
    /// `*`, `none`, or a list of `partition:broker`.
    ThrottledReplicas,
    /// A flag for an unsupported feature: it can only be false, and the text says why.
    OnlyFalse(&'static str),
    /// `latest`, `earliest`, or `by_duration:` and an ISO 8601 duration.
    OffsetReset,
}

/// Where a share group starts to read a partition that it has not read before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoOffsetReset {
    Latest,
    Earliest,
    /// At the first record that is at most this old.
    ByDuration {
        ms: i64,
    },
}

/// A row in a table of settings.
#[derive(Debug, Clone, Copy)]
pub struct ConfigDef {
    pub name: &'static str,
    pub kind: ConfigType,
    /// As text; `None` is Kafka's null (not set).
    pub default: Option<&'static str>,
    pub rule: Rule,
    pub doc: &'static str,
}

/// A parsed value. Its text is canonical: parsing it again gives the same value.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Bool(bool),
    Int(i64),
    Double(f64),
    Text(String),
    List(Vec<String>),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Bool(v) => write!(f, "{v}"),
            Value::Int(v) => write!(f, "{v}"),
            Value::Double(v) => write!(f, "{v:?}"),
            Value::Text(v) => f.write_str(v),
            Value::List(v) => f.write_str(&v.join(",")),
        }
    }
}

/// Truncates a client's text for quoting in an error message.
pub(super) fn shortened(text: &str) -> String {
    const QUOTED_MAX: usize = 128;
    if text.chars().count() <= QUOTED_MAX {
        return text.to_string();
    }
    let mut short: String = text.chars().take(QUOTED_MAX).collect();
    short.push_str("...");
    short
}

impl ConfigDef {
    fn invalid(&self, value: &str, reason: impl Into<String>) -> ConfigError {
        let value = match self.kind {
            ConfigType::Password => "[hidden]".to_string(),
            _ => shortened(value),
        };
        ConfigError::Invalid {
            name: self.name.to_string(),
            value,
            reason: reason.into(),
        }
    }

    /// Parses and validates a value.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] with Kafka's reason.
    pub fn parse(&self, raw: &str) -> Result<Value, ConfigError> {
        if raw.len() > limits::CONFIG_VALUE_LEN_MAX {
            let reason = format!(
                "Value must be at most {} bytes long",
                limits::CONFIG_VALUE_LEN_MAX
            );
            return Err(self.invalid(raw, reason));
        }
        if raw.chars().any(|c| c.is_control() && !c.is_whitespace()) {
            return Err(self.invalid(
                &raw.escape_debug().to_string(),
                "Value must not contain control characters",
            ));
        }
        let text = raw.trim();
        let value = match self.kind {
            ConfigType::Boolean if text.eq_ignore_ascii_case("true") => Value::Bool(true),
            ConfigType::Boolean if text.eq_ignore_ascii_case("false") => Value::Bool(false),
            ConfigType::Boolean => {
                return Err(self.invalid(raw, "Expected value to be either true or false"));
            }
            ConfigType::Int => Value::Int(i64::from(self.number::<i32>(raw, text)?)),
            ConfigType::Short => Value::Int(i64::from(self.number::<i16>(raw, text)?)),
            ConfigType::Long => Value::Int(self.number::<i64>(raw, text)?),
            ConfigType::Double => Value::Double(self.number::<f64>(raw, text)?),
            ConfigType::List if text.is_empty() => Value::List(Vec::new()),
            ConfigType::List => Value::List(
                text.split(',')
                    .map(|item| item.trim().to_string())
                    .collect(),
            ),
            ConfigType::String | ConfigType::Class | ConfigType::Password => {
                Value::Text(self.canonical_spelling(text).to_string())
            }
        };
        self.check(raw, &value)?;
        Ok(match (self.rule, value) {
            (Rule::SubsetOf(_), Value::List(items)) => Value::List(without_repeats(items)),
            (_, value) => value,
        })
    }

    /// The parsed default; `None` if it is Kafka's null.
    pub fn default_value(&self) -> Option<Value> {
        self.default.map(|text| match self.parse(text) {
            Ok(value) => value,
            Err(e) => panic!("the default of a setting is invalid: {e}"),
        })
    }

    /// The text in the spelling of the rule.
    fn canonical_spelling<'a>(&self, text: &'a str) -> &'a str {
        let valid = match self.rule {
            Rule::AnyCase(valid) => valid,
            _ => return text,
        };
        let same = valid.iter().find(|one| one.eq_ignore_ascii_case(text));
        same.copied().unwrap_or(text)
    }

    fn number<T: std::str::FromStr>(&self, raw: &str, text: &str) -> Result<T, ConfigError> {
        text.parse()
            .map_err(|_| self.invalid(raw, format!("Not a number of type {}", self.kind.name())))
    }

    fn check(&self, raw: &str, value: &Value) -> Result<(), ConfigError> {
        let reject = |reason: String| Err(self.invalid(raw, reason));
        match (self.rule, value) {
            (Rule::AtLeast(min), Value::Int(v)) if *v < min => {
                reject(format!("Value must be at least {min}"))
            }
            (Rule::Between(min, _), Value::Int(v)) if *v < min => {
                reject(format!("Value must be at least {min}"))
            }
            (Rule::Between(_, max), Value::Int(v)) if *v > max => {
                reject(format!("Value must be no more than {max}"))
            }
            (Rule::Ratio, Value::Double(v)) if v.is_nan() || *v < 0.0 => {
                reject("Value must be at least 0".to_string())
            }
            (Rule::Ratio, Value::Double(v)) if *v > 1.0 => {
                reject("Value must be no more than 1".to_string())
            }
            (Rule::NotEmpty, Value::Text(v)) if v.is_empty() => {
                reject("String must be non-empty".to_string())
            }
            (Rule::OneOf(valid) | Rule::AnyCase(valid), Value::Text(v))
                if !valid.contains(&v.as_str()) =>
            {
                reject(format!("String must be one of: {}", valid.join(", ")))
            }
            (Rule::SubsetOf(valid), Value::List(items)) => {
                if items.iter().all(|item| valid.contains(&item.as_str())) {
                    Ok(())
                } else {
                    reject(format!("String must be one of: {}", valid.join(", ")))
                }
            }
            (Rule::GzipLevel, Value::Int(v)) if *v != -1 && !(1..=9).contains(v) => {
                reject("Value must be between 1 and 9 or equal to -1".to_string())
            }
            (Rule::ThrottledReplicas, Value::List(items)) if !throttled_replicas(items) => reject(
                "must be the literal '*' or 'none', or a list of replicas in the form \
                 '[partitionId]:[brokerId],...'"
                    .to_string(),
            ),
            (Rule::OffsetReset, Value::Text(v)) if offset_reset(v).is_none() => reject(
                "must be 'latest', 'earliest' or 'by_duration:' and an ISO 8601 duration"
                    .to_string(),
            ),
            (Rule::OnlyFalse(reason), Value::Bool(true)) => reject(reason.to_string()),
            (
                Rule::Any
                | Rule::AtLeast(_)
                | Rule::Between(..)
                | Rule::Ratio
                | Rule::OneOf(_)
                | Rule::AnyCase(_)
                | Rule::NotEmpty
                | Rule::SubsetOf(_)
                | Rule::GzipLevel
                | Rule::ThrottledReplicas
                | Rule::OnlyFalse(_)
                | Rule::OffsetReset,
                _,
            ) => Ok(()),
        }
    }
}

/// Drops repeated items, as Kafka does for lists of known words.
fn without_repeats(items: Vec<String>) -> Vec<String> {
    let mut kept = Vec::new();
    for item in items {
        if !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept
}

fn throttled_replicas(items: &[String]) -> bool {
    let literal = items.len() == 1 && (items[0] == "*" || items[0] == "none");
    literal
        || items.iter().all(|item| {
            item.split_once(':').is_some_and(|(partition, broker)| {
                [partition, broker]
                    .iter()
                    .all(|n| n.parse::<u32>().is_ok_and(|n| n <= i32::MAX as u32))
            })
        })
}

/// Parses a value of `share.auto.offset.reset`.
pub(super) fn offset_reset(raw: &str) -> Option<AutoOffsetReset> {
    match raw {
        "latest" => Some(AutoOffsetReset::Latest),
        "earliest" => Some(AutoOffsetReset::Earliest),
        other => {
            let ms = duration_ms(other.strip_prefix("by_duration:")?)?;
            Some(AutoOffsetReset::ByDuration { ms })
        }
    }
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds, such as `P1DT2H`, into milliseconds.
/// Stored commands replay through this, so what it accepts must not change with a library.
fn duration_ms(text: &str) -> Option<i64> {
    let rest = text.strip_prefix('P')?;
    let (days, times) = rest.split_once('T').unwrap_or((rest, ""));
    let mut total = 0i64;
    let mut any = false;
    for (part, units) in [(days, &[('D', 86_400_000)][..]), (times, TIMES)] {
        let mut number = String::new();
        let mut left = units;
        for c in part.chars() {
            if c.is_ascii_digit() {
                number.push(c);
                continue;
            }
            let at = left.iter().position(|(unit, _)| *unit == c)?;
            let amount: i64 = number.parse().ok()?;
            total = total.checked_add(amount.checked_mul(left[at].1)?)?;
            left = &left[at + 1..];
            number.clear();
            any = true;
        }
        if !number.is_empty() {
            return None;
        }
    }
    any.then_some(total)
}

const TIMES: &[(char, i64)] = &[('H', 3_600_000), ('M', 60_000), ('S', 1_000)];
