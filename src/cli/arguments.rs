//! Rules for the arguments of all commands: the flags `--json` and `--context`, empty values, and
//! texts that begin with `-`.

use std::ffi::{OsStr, OsString};

use clap::error::{ContextKind, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

const JSON: &str = "json";
/// The commands that report nothing. They are servers, or their output belongs to another program.
const WITHOUT_JSON: [&str; 7] =
    ["up", "router", "join", "mcp", "lock", "completions", "supervise-sync"];
/// The id of the argument with the text of a scroll.
const TEXT: &str = "text";
/// The ids of the arguments that may be empty: texts, descriptions, and the filters of reads.
const MAY_BE_EMPTY: [&str; 7] = [TEXT, "query", "pattern", "after", "label", "email", "zone"];
/// The only variable that chooses a key and has no flag.
const CONFIG_DIR: &str = "RANCH_CONFIG_DIR";

const CONTEXT: &str = "context";
/// The ids of the arguments whose values a context has.
const IN_CONTEXT: [&str; 4] = ["url", "ca", "key", "admin_key"];

/// Adds `--json` to a command, or to its subcommands. See [`ranch_cli::output`] for its effect.
pub fn with_json(command: Command) -> Command {
    if command.has_subcommands() {
        command.mut_subcommands(with_json)
    } else if WITHOUT_JSON.contains(&command.get_name()) {
        command
    } else {
        let flag = Arg::new(JSON).long(JSON).action(ArgAction::SetTrue);
        command.arg(flag.help("Print the result as JSON"))
    }
}

pub fn asks_for_json(arguments: &ArgMatches) -> bool {
    match arguments.subcommand() {
        Some((_, arguments)) => asks_for_json(arguments),
        None => matches!(arguments.try_get_one(JSON), Ok(Some(&true))),
    }
}

/// Parses a command line. Flags win over variables, so `--context` hides those that it replaces.
pub fn parse(parser: &Command, words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let mut arguments = parse_with_texts(parser, words)?;
    if has_context_flag(&arguments) {
        arguments = parse_with_texts(&without_variables_of_context(parser.clone()), words)?;
    }
    let variable = std::env::var_os(CONFIG_DIR).filter(|value| is_blank(value));
    match empty_argument(parser, &arguments).or(variable.map(|_| CONFIG_DIR.to_owned())) {
        Some(name) => {
            let message = format!("{name} is empty: give it a value, or leave it out\n");
            Err(clap::Error::raw(ErrorKind::InvalidValue, message))
        }
        None => Ok(arguments),
    }
}

/// The name of a flag, argument or variable with a blank value. An unset shell variable produces
/// one, so it must not select a default such as the stored login or the default phext.
fn empty_argument(command: &Command, arguments: &ArgMatches) -> Option<String> {
    if let Some((name, arguments)) = arguments.subcommand() {
        return empty_argument(command.find_subcommand(name)?, arguments);
    }
    command.get_arguments().find_map(|argument| {
        let id = argument.get_id().as_str();
        // The words after `--` belong to another program.
        if MAY_BE_EMPTY.contains(&id) || argument.is_last_set() {
            return None;
        }
        arguments.get_raw(id)?.find(|value| is_blank(value))?;
        Some(match (arguments.value_source(id)?, argument.get_long()) {
            (ValueSource::EnvVariable, _) => argument.get_env()?.to_string_lossy().into_owned(),
            (_, Some(flag)) => format!("--{flag}"),
            (_, None) => format!("<{}>", argument.get_value_names()?.first()?),
        })
    })
}

fn is_blank(value: &OsStr) -> bool {
    value.to_string_lossy().trim().is_empty()
}

fn has_context_flag(arguments: &ArgMatches) -> bool {
    match arguments.subcommand() {
        Some((_, arguments)) => has_context_flag(arguments),
        None => {
            arguments.ids().any(|id| id == CONTEXT)
                && arguments.value_source(CONTEXT) == Some(ValueSource::CommandLine)
        }
    }
}

fn without_variables_of_context(command: Command) -> Command {
    command.mut_subcommands(without_variables_of_context).mut_args(|argument| {
        let is_in_context = IN_CONTEXT.contains(&argument.get_id().as_str());
        if is_in_context { argument.env(None::<&str>) } else { argument }
    })
}

/// A text may begin with `-`, unless it could be a mistyped option.
///
/// Clap can only accept all such texts or none, so the second attempt checks the text itself.
fn parse_with_texts(parser: &Command, words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    match parser.clone().try_get_matches_from(words) {
        Err(error) if is_about_text(&error) => {
            parser.clone().mut_subcommands(with_dashed_text).try_get_matches_from(words)
        }
        parsed => parsed,
    }
}

fn is_about_text(error: &clap::Error) -> bool {
    let word = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    error.kind() == ErrorKind::UnknownArgument && word.is_some_and(|word| !is_like_option(&word))
}

fn with_dashed_text(command: Command) -> Command {
    let check = |text: &str| {
        let error = "this is no option of the command; a text like this must follow --";
        if is_like_option(text) { Err(error) } else { Ok(text.to_owned()) }
    };
    command.mut_args(|argument| {
        let is_text = argument.get_id() == TEXT;
        if is_text { argument.allow_hyphen_values(true).value_parser(check) } else { argument }
    })
}

/// Whether a word is like `-x`, `--ttl` or `-?`, and unlike `- item`, `---` or `-5`.
fn is_like_option(word: &str) -> bool {
    let name = word.trim_start_matches('-');
    name != word && name.starts_with(|first: char| first.is_alphabetic() || first == '?')
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    /// The text of a command line whose words are separated by `|`, or the error.
    fn text_of(line: &str) -> Result<String, String> {
        let words: Vec<_> = ["ranch"].into_iter().chain(line.split('|')).map(Into::into).collect();
        let parsed = parse(&Cli::command(), &words).map_err(|error| error.to_string())?;
        Ok(parsed.subcommand().unwrap().1.get_one::<String>(TEXT).unwrap().clone())
    }

    #[test]
    fn an_empty_value_is_not_absent() {
        for (line, name) in [
            ("delete|-r|*|--phext|{}", "--phext"),
            ("mv|a|b|--to-phext|{}", "--to-phext"),
            ("read|a|--context|{}", "--context"),
            ("list|--at|{}", "--at"),
            ("revert|--at|1|--by|{}", "--by"),
            ("tenant|key|revoke|will|{}", "<KEY_ID"),
        ] {
            for blank in ["", " "] {
                let error = text_of(&line.replace("{}", blank)).unwrap_err();
                assert!(error.contains(name) && error.contains("is empty"), "{line}: {error}");
            }
        }
        assert_eq!(text_of("write|a.md|").as_deref(), Ok(""));
    }

    #[test]
    fn a_text_may_begin_with_a_dash() {
        for text in ["- item", "- [ ] hay", "---\ntitle: a\n---\n", "---", "-5", "-> a", "-- Ann"] {
            for line in ["write|a.md|{}", "append|a.md|{}|--ttl|5", "write|--json|a.md|{}"] {
                assert_eq!(text_of(&line.replace("{}", text)).as_deref(), Ok(text), "{line}");
            }
        }
        assert_eq!(text_of("write|a.md|--|--ttl").as_deref(), Ok("--ttl"));
    }

    #[test]
    fn a_mistyped_option_never_becomes_a_text() {
        for option in ["--if-abset", "-x", "-ttl", "---ttl", "--ttl 5", "--tll=5", "-?", "--änd"] {
            for line in ["write|a.md|{}", "append|a.md|{}|- item", "write|a.md|- item|{}"] {
                text_of(&line.replace("{}", option)).unwrap_err();
            }
            text_of(&format!("write|a.md|--phext|-1|{option}")).unwrap_err();
        }
        for line in ["write|a.md|--if-abset|- item", "write|a.md|- item|--if-abset"] {
            assert!(text_of(line).unwrap_err().contains("'--if-absent'"), "{line}");
        }
        // Without quotes, `-` stands for standard input.
        text_of("write|a.md|-|item").unwrap_err();
    }
}
