//! The log filter. Levels set at runtime override the startup filter per logger.

use millrace_net::{LEVELS, LogLevels, ROOT};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use tracing_subscriber::filter::EnvFilter;

/// The loggers that tools see: everything, all of Millrace, and its parts.
const LOGGERS: [&str; 7] = [
    "millrace",
    "millrace_coord",
    "millrace_engine",
    "millrace_meta",
    "millrace_net",
    "millrace_storage",
    ROOT,
];

/// Puts another filter in force.
type Reload = Box<dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync>;

/// The log of this process.
pub struct FilteredLog {
    /// As `log-level` says.
    started_with: String,
    set: Mutex<BTreeMap<String, String>>,
    reload: Reload,
}

impl FilteredLog {
    /// A log with the filter of these words, which `reload` replaces.
    pub fn new(words: &str, reload: Reload) -> FilteredLog {
        // `EnvFilter` takes a leading blank for part of a word.
        let words: Vec<&str> = words.split(',').map(str::trim).collect();
        FilteredLog {
            started_with: words.join(","),
            set: Mutex::default(),
            reload,
        }
    }

    /// The filter directives with these levels applied. The last directive for a logger wins.
    fn directives(&self, set: &BTreeMap<String, String>) -> String {
        let mut words = self.started_with.clone();
        for (logger, level) in set {
            words.push(',');
            if logger != ROOT {
                words.push_str(logger);
                words.push('=');
            }
            words.push_str(level);
        }
        words
    }
}

/// Keeps the audit log on at every level, unless a directive names its target. No logger that clients can change does.
pub(super) fn with_audit(directives: &str) -> String {
    format!("{}=info,{directives}", millrace_net::audit::TARGET)
}

/// The level of a logger by the words of a filter: the longest beginning of its name that has one.
fn level_of(words: &str, logger: &str) -> &'static str {
    let mut best = (0, "ERROR");
    for word in words.split(',').map(str::trim).filter(|w| !w.contains('[')) {
        let (target, level) = match word.split_once('=') {
            Some((target, level)) => (target, level),
            None if kafka_level(word).is_some() => ("", word),
            // A name alone is all of it.
            None => (word, "trace"),
        };
        let covers = target.is_empty() || logger.starts_with(target);
        if let Some(level) = kafka_level(level).filter(|_| covers && target.len() >= best.0) {
            best = (target.len(), level);
        }
    }
    best.1
}

/// Kafka's name for a log level.
fn kafka_level(level: &str) -> Option<&'static str> {
    // There is no level for silence: the one with the fewest lines is the nearest.
    if level.eq_ignore_ascii_case("off") {
        return Some("FATAL");
    }
    LEVELS
        .into_iter()
        .find(|known| known.eq_ignore_ascii_case(level))
}

impl LogLevels for FilteredLog {
    fn levels(&self) -> Vec<(String, &'static str)> {
        let set = self.set.lock().unwrap_or_else(PoisonError::into_inner);
        let words = self.directives(&set);
        let level = |logger: &str| (logger.to_string(), level_of(&words, logger));
        LOGGERS.map(level).into()
    }

    fn change(&self, changes: &[(String, Option<String>)]) -> Result<(), String> {
        let mut set = self.set.lock().unwrap_or_else(PoisonError::into_inner);
        let mut wanted = set.clone();
        for (logger, level) in changes {
            match level.as_deref() {
                // No line is worse than an error, so none is left.
                Some("FATAL") => wanted.insert(logger.clone(), "off".to_string()),
                Some(level) => wanted.insert(logger.clone(), level.to_lowercase()),
                None => wanted.remove(logger),
            };
        }
        let directives = with_audit(&self.directives(&wanted));
        let filter = EnvFilter::try_new(directives).map_err(|e| e.to_string())?;
        (self.reload)(filter)?;
        *set = wanted;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn levels_are_set_over_those_of_the_start_and_taken_back() {
        let filters: Arc<Mutex<Vec<String>>> = Arc::default();
        let seen = Arc::clone(&filters);
        let reload = move |filter: EnvFilter| {
            seen.lock().unwrap().push(filter.to_string());
            Ok(())
        };
        let log = FilteredLog::new("info,millrace_net=debug", Box::new(reload));
        let shown = ["millrace", "millrace_engine", "millrace_net", ROOT];
        let levels = || {
            log.levels()
                .into_iter()
                .filter(|(logger, _)| shown.contains(&logger.as_str()))
                .map(|(_, level)| level)
                .collect::<Vec<_>>()
        };
        assert_eq!(levels(), ["INFO", "INFO", "DEBUG", "INFO"]);
        let set = |logger: &str, level: Option<&str>| {
            log.change(&[(logger.to_string(), level.map(str::to_string))])
                .unwrap();
        };
        set(ROOT, Some("WARN"));
        assert_eq!(levels(), ["WARN", "WARN", "DEBUG", "WARN"]);
        set("millrace", Some("TRACE"));
        assert_eq!(levels(), ["TRACE", "TRACE", "DEBUG", "WARN"]);
        set("millrace_net", Some("FATAL"));
        assert_eq!(levels(), ["TRACE", "TRACE", "FATAL", "WARN"]);
        set("millrace_net", None);
        set("millrace", None);
        assert_eq!(levels(), ["WARN", "WARN", "DEBUG", "WARN"]);
        let last = filters.lock().unwrap().last().cloned().unwrap();
        assert!(
            last.contains("millrace_net=debug") && last.contains("warn"),
            "{last}"
        );
        assert!(!last.split(',').any(|word| word == "info"), "{last}");
    }

    #[test]
    fn the_longest_name_counts() {
        for (words, logger, expected) in [
            ("info", "millrace_net", "INFO"),
            ("warn,millrace=debug", "millrace_net", "DEBUG"),
            ("warn,millrace=debug", ROOT, "WARN"),
            ("millrace_engine", "millrace_engine", "TRACE"),
            ("millrace_engine", "millrace_net", "ERROR"),
            ("info, [commit{group=1}]=debug", "millrace", "INFO"),
            ("off", ROOT, "FATAL"),
        ] {
            assert_eq!(level_of(words, logger), expected, "{words}: {logger}");
        }
    }
}
