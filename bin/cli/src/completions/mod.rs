//! `millrace completions`: generates shell completion scripts from the command definition.

mod topics;

use clap_complete::Shell;
use millrace_common::failure::Failure;

/// These take the place of the generated function, and call it unless there are topics to offer.
const BASH: &str = r#"_millrace() {
    COMPREPLY=($("${1/#\~/$HOME}" completions bash -- "${COMP_LINE:0:COMP_POINT}" "${COMP_LINE:COMP_POINT}" 2>/dev/null))
    [[ ${#COMPREPLY[@]} -gt 0 ]] || _millrace_static "$@"
}
"#;
const ZSH: &str = r#"_millrace() {
    local -a topics
    topics=($(${~words[1]} completions zsh -- "${words[1,CURRENT-1]} $PREFIX" " ${words[CURRENT+1,-1]}" 2>/dev/null))
    if (( $#topics )); then
        compset -P '*='
        compadd -a topics
    else
        _millrace_static "$@"
    fi
}
"#;
const FISH: &str = r#"
function __fish_millrace_find_topics
    set -l before (commandline -cp | string collect)
    set -l line (commandline -p | string collect)
    set -l after (string sub -s (math (string length -- "$before") + 1) -- "$line" | string collect)
    set -g __fish_millrace_topics (millrace completions fish -- "$before" "$after" 2>/dev/null)
    set -q __fish_millrace_topics[1]
end
complete -c millrace -n __fish_millrace_find_topics -f -a '$__fish_millrace_topics'
complete -c millrace -n __fish_millrace_find_topics -s t -l topic -x -a '$__fish_millrace_topics'
"#;

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millrace completions bash > ~/.local/share/bash-completion/completions/millrace\n  \
    millrace completions zsh > ~/.zfunc/_millrace\n  \
    millrace completions fish > ~/.config/fish/completions/millrace.fish"
)]
pub struct Args {
    /// Shell to generate completions for
    shell: Shell,
    /// For the scripts: the command line before and after the cursor, whose topic name to complete
    #[arg(last = true, hide = true, num_args = 2)]
    line: Vec<String>,
}

pub fn run(args: Args, command: &mut clap::Command) -> Result<(), Failure> {
    let text = match &args.line[..] {
        [before, after] => topics::candidates(command, before, after)?
            .into_iter()
            .map(|name| name + "\n")
            .collect(),
        _ => script(args.shell, command),
    };
    std::io::Write::write_all(&mut std::io::stdout(), text.as_bytes()).map_err(Failure::output)
}

fn script(shell: Shell, command: &mut clap::Command) -> String {
    // Into memory first: the generator panics where its output cannot be written.
    let mut script = Vec::new();
    clap_complete::generate(shell, command, "millrace", &mut script);
    let script = String::from_utf8(script).expect("the generator writes text");
    let wrap = |wrapper: &str| {
        let (head, body) = script
            .split_once("_millrace() {")
            .expect("the script has an entry point");
        format!("{head}{wrapper}\n_millrace_static() {{{body}")
    };
    match shell {
        Shell::Bash => wrap(BASH),
        // With two colons, zsh offers no flags after the first of several topics.
        Shell::Zsh => wrap(ZSH).replace("'*::topic ", "'*:topic "),
        Shell::Fish => script + FISH,
        _ => script,
    }
}
