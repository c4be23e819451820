//! Replaces clap's tips for unknown flags and subcommands.
//!
//! Clap suggests `-- --flag`, which only moves the error, or a flag of similar spelling. Most unknown flags come from Kafka's own
//! tools, kcat or rpk, and have an equivalent here.

use clap::Command;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::ffi::OsString;

/// The subcommand (empty for all that have the replacement), flags of other tools, and their replacement.
const EQUIVALENTS: &[(&str, &str, &str)] = &[
    (
        "",
        "--bootstrap-server --bootstrap-servers --broker-list --brokers --broker --zookeeper",
        "--bootstrap HOST:PORT",
    ),
    ("", "--password", "--password-file FILE"),
    ("", "--bootstrap -b --url", "--registry URL"),
    ("describe", "--print-configs --print-all", "--all"),
    ("", "--username", "--user NAME"),
    (
        "",
        "--consumer.config --producer.config --client.config",
        "--command-config FILE",
    ),
    ("consume", "--from-beginning", "--from beginning"),
    ("consume", "--group-id --consumer-group -G", "--group NAME"),
    ("consume", "--until", "--to WHERE"),
    ("consume", "-J", "--json"),
    ("produce", "--csv", "--format csv"),
    (
        "delete-records",
        "--offset --to --offset-json-file",
        "--before WHERE",
    ),
    ("consume", "--offset -o", "--from WHERE"),
    ("consume", "--max-messages --num -c", "--count N"),
    ("consume", "--isolation-level", "--isolation read_committed"),
    (
        "consume",
        "--property --formatter --formatter-property",
        "--format '{key}\\t{value}'",
    ),
    (
        "produce",
        "--property --reader-property -K",
        "--key-separator TEXT",
    ),
    ("produce", "--compression-codec", "--compression CODEC"),
    ("produce", "--request-required-acks", "--acks all"),
    ("alter", "--add-config", "--config KEY=VALUE"),
    ("alter", "--delete-config", "--unset KEY"),
    ("", "--resource-pattern-type", "--prefix"),
    ("", "--allow-host --deny-host", "--host ADDRESS"),
    ("serve", "--port --listeners", "--listen HOST:PORT"),
    ("serve", "--override", "--set NAME=VALUE"),
];

/// The parent command, subcommands of rpk and others, and their replacement.
const SUBCOMMANDS: &[(&str, &str, &str)] = &[
    ("millrace", "registry", "schema"),
    ("millrace", "security", "acl' or 'millrace user"),
    ("millrace", "config configs", "cluster config"),
    ("millrace", "start", "serve"),
    ("millrace", "profile", "<COMMAND> --profile NAME"),
    ("topic", "consume", "consume TOPIC"),
    ("topic", "produce", "produce TOPIC"),
    (
        "topic",
        "alter-config",
        "topic alter TOPIC --config KEY=VALUE",
    ),
    (
        "topic",
        "add-partitions",
        "topic alter TOPIC --partitions TOTAL",
    ),
    ("topic", "trim trim-prefix", "topic delete-records"),
    ("cluster", "decommission", "cluster remove"),
    ("config", "list", "cluster config get"),
    ("partition", "reassign", "partition move"),
    ("cluster", "health", "cluster status"),
    ("cluster", "info metadata", "cluster describe"),
    ("cluster", "logdirs", "topic list --sizes"),
    ("cluster", "maintenance", "cluster may-stop"),
    ("cluster", "partitions", "partition"),
    ("cluster", "quotas", "quota"),
    ("cluster", "txn", "txn"),
    ("group", "seek", "group reset-offsets"),
    ("group", "offset-delete", "group delete-offsets"),
    ("acl", "create", "acl add"),
    ("acl", "delete", "acl remove"),
    ("user", "create update", "user add"),
    ("schema", "create", "schema register"),
    ("schema", "check-compatibility", "schema check"),
];

/// Flags of other tools for what is a positional argument here.
const POSITIONAL: &[&str] = &[
    "--topic",
    "-t",
    "--group",
    "--name",
    "--transactional-id",
    "--allow-principal",
    "--deny-principal",
    "--data-dir",
];

/// Improves an error of parsing `args`, which begin with the program's name.
pub fn improve(mut error: clap::Error, mut root: Command, args: &[OsString]) -> clap::Error {
    let flag = match (
        error.kind(),
        error.get(ContextKind::InvalidArg),
        error.get(ContextKind::InvalidSubcommand),
    ) {
        (ErrorKind::UnknownArgument, Some(ContextValue::String(word)), _)
        | (ErrorKind::InvalidSubcommand, _, Some(ContextValue::String(word))) => word.clone(),
        _ => return error,
    };
    root.build();
    let mut command = &root;
    for arg in args.iter().skip(1) {
        match command.find_subcommand(arg) {
            Some(subcommand) => command = subcommand,
            None => break,
        }
    }
    error.remove(ContextKind::Suggested);
    if let Some(tip) = tip(command, &flag) {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::SuggestedSubcommand);
        let tips = ContextValue::StyledStrs(vec![StyledStr::from(tip)]);
        error.insert(ContextKind::Suggested, tips);
        // Clap's usage line has the flag that it suggested.
        let usage = ContextValue::StyledStr(command.clone().render_usage());
        error.insert(ContextKind::Usage, usage);
    }
    error
}

fn has_flag(command: &Command, flag: &str) -> bool {
    command.get_arguments().any(|arg| {
        let mut names = arg.get_all_aliases().unwrap_or_default();
        names.extend(arg.get_long());
        let mut names = names.into_iter().map(|name| format!("--{name}"));
        names.any(|name| name == flag) || arg.get_short().is_some_and(|c| format!("-{c}") == flag)
    })
}

fn any_subcommand_has_flag(command: &Command, flag: &str) -> bool {
    let mut subcommands = command.get_subcommands();
    subcommands.any(|sub| has_flag(sub, flag) || any_subcommand_has_flag(sub, flag))
}

fn tip(command: &Command, flag: &str) -> Option<String> {
    let path = command.get_bin_name().unwrap_or(command.get_name());
    let is_meant = |(parent, theirs, _): &&(&str, &str, &str)| {
        *parent == command.get_name() && theirs.split(' ').any(|one| one == flag)
    };
    if let Some((_, _, ours)) = SUBCOMMANDS.iter().find(is_meant) {
        return Some(format!("use 'millrace {ours}'"));
    }
    let name = flag.strip_prefix('-')?.trim_start_matches('-');
    if command.find_subcommand(name).is_some() {
        return Some(format!("it is a subcommand: '{path} {name}'"));
    }
    let equivalent = EQUIVALENTS.iter().find(|(subcommand, theirs, _)| {
        ["", command.get_name()].contains(subcommand) && theirs.split(' ').any(|one| one == flag)
    });
    let replacement = equivalent.map(|(_, _, ours)| *ours);
    let ours = replacement.and_then(|ours| ours.split(' ').next());
    let ours = ours
        .filter(|_| !any_subcommand_has_flag(command, flag))
        .unwrap_or(flag);
    if any_subcommand_has_flag(command, ours) {
        return Some(format!(
            "the subcommand comes first: '{path} <COMMAND> {ours} ...'"
        ));
    }
    if let Some(replacement) = replacement.filter(|_| has_flag(command, ours)) {
        return Some(format!("use '{replacement}'"));
    }
    if name.contains('.') && has_flag(command, "--set") {
        return Some(format!("use '--set {name}=VALUE'"));
    }
    let positional = command.get_positionals().next();
    let positional = positional.filter(|_| POSITIONAL.contains(&flag))?;
    Some(format!("leave out '{flag}': '{path} {positional}'"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Cli;
    use clap::CommandFactory;
    use std::path::Path;

    fn error_of(line: &str) -> String {
        let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let error = Cli::command().try_get_matches_from(&args).unwrap_err();
        improve(error, Cli::command(), &args).to_string()
    }

    #[test]
    fn following_a_tip_gives_a_valid_command() {
        for (wrong, tip, right) in [
            (
                "consume t --from-beginning",
                "use '--from beginning'",
                "consume t --from beginning",
            ),
            (
                "consume t --max-messages 3",
                "use '--count N'",
                "consume t --count 3",
            ),
            (
                "consume --topic t",
                "leave out '--topic': 'millrace consume <TOPIC>...'",
                "consume t",
            ),
            (
                "topic create --topic=t",
                "'millrace topic create <NAME>...'",
                "topic create t",
            ),
            ("topic --list", "'millrace topic list'", "topic list"),
            (
                "--bootstrap-server h:1 topic list",
                "'millrace <COMMAND> --bootstrap ...'",
                "topic list --bootstrap h:1",
            ),
            (
                "topic list --password x",
                "use '--password-file FILE'",
                "topic list --password-file x",
            ),
            (
                "serve --num.partitions 3",
                "use '--set num.partitions=VALUE'",
                "serve --set num.partitions=3",
            ),
            (
                "topic create t --partition 3",
                "a similar argument exists: '--partitions'",
                "topic create t --partitions 3",
            ),
        ] {
            let error = error_of(&format!("millrace {wrong}"));
            assert!(error.contains(tip), "{error}");
            assert_eq!(error.matches("tip:").count(), 1, "{error}");
            let right = ["millrace"].into_iter().chain(right.split(' '));
            Cli::command().try_get_matches_from(right).unwrap();
        }
    }

    #[test]
    fn flag_without_an_equivalent_gets_no_tip() {
        let error = error_of("millrace topic create t --frobnicate");
        assert!(!error.contains("tip:"), "{error}");
    }

    #[test]
    fn every_replacement_exists() {
        fn exists(command: &Command, name: &str, flag: &str) -> bool {
            let is_meant = ["", command.get_name()].contains(&name);
            (is_meant && has_flag(command, flag))
                || command.get_subcommands().any(|sub| exists(sub, name, flag))
        }
        for (subcommand, _, ours) in EQUIVALENTS {
            let flag = ours.split(' ').next().unwrap();
            assert!(exists(&Cli::command(), subcommand, flag), "{ours}");
        }
    }

    /// The first word of `text` that is no subcommand or flag, although it would have to be one.
    fn unknown_word<'a>(root: &Command, text: &'a str) -> Option<&'a str> {
        let mut command = root;
        let words = text.split(';').next()?.split_whitespace();
        for word in words.take_while(|word| !["|", "--", "&&", "…"].contains(word)) {
            let is_lowercase = word.starts_with(|c: char| c.is_ascii_lowercase());
            if word.starts_with("--") && !has_flag(command, word) {
                return Some(word);
            } else if command.has_subcommands() && is_lowercase {
                match command.find_subcommand(word) {
                    Some(subcommand) => command = subcommand,
                    None => return Some(word),
                }
            }
        }
        None
    }

    fn check_sources(root: &Command, dir: &Path, checked: &mut usize) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.ends_with("tests") {
                continue;
            } else if path.is_dir() {
                check_sources(root, &path, checked);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let source = std::fs::read_to_string(&path).unwrap();
                let source = source.split("#[cfg(test)]").next().unwrap();
                for rest in source.split("`millrace ").skip(1) {
                    let quoted = rest.split('`').next().unwrap();
                    let unknown = unknown_word(root, quoted);
                    assert_eq!(unknown, None, "{}: {quoted}", path.display());
                    *checked += 1;
                }
            }
        }
    }

    fn check_examples(root: &Command, command: &Command, checked: &mut usize) {
        let help = command.get_after_help().map(ToString::to_string);
        let help = help.unwrap_or_default();
        let lines = help.lines().filter(|line| line.starts_with("  "));
        for example in lines.filter_map(|line| line.split_once("millrace ")) {
            assert_eq!(unknown_word(root, example.1), None, "{example:?}");
            *checked += 1;
        }
        for subcommand in command.get_subcommands() {
            check_examples(root, subcommand, checked);
        }
    }

    #[test]
    fn commands_in_messages_and_examples_exist() {
        let mut root = Cli::command();
        root.build();
        assert_eq!(unknown_word(&root, "topic make t"), Some("make"));
        assert_eq!(unknown_word(&root, "topic list --all"), Some("--all"));
        let (mut messages, mut examples) = (0, 0);
        for dir in ["bin", "engine", "net", "perf"] {
            let dir = Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("../..")
                .join(dir);
            check_sources(&root, &dir, &mut messages);
        }
        check_examples(&root, &root, &mut examples);
        assert!(messages > 30 && examples > 50, "{messages}, {examples}");
    }
}
