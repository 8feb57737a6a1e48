//! Every `ranch …` command in a document, help text, message or unit file exists.
//!
//! The parser itself checks subcommands, options, conflicts and the number of arguments. It accepts
//! any value, because texts use placeholders such as `ID`.

use std::fs;
use std::path::Path;

use clap::builder::ValueParser;
use clap::error::ErrorKind;
use clap::{Command, CommandFactory as _};

use super::super::Cli;

/// Directories with files of others, or with tests, which also have invalid commands.
const SKIPPED: [&str; 4] = ["target", "dist", "node_modules", "tests"];
const EXTENSIONS: [&str; 13] = [
    "md", "rs", "proto", "js", "ts", "py", "toml", "yml", "yaml", "tpl", "json", "service", "timer",
];
/// What precedes `ranch` in a shell if it is the command.
const BEFORE_COMMAND: [&str; 10] = ["|", "||", "&&", ";", "(", "!", "until", "if", "do", "then"];

/// The words of a command after `ranch`.
#[derive(Debug, PartialEq)]
struct Mention {
    words: Vec<String>,
    /// An example must run as it is. A sentence may omit arguments.
    is_example: bool,
}

/// Splits a line like a shell, and drops its comment. Operators are words of their own.
fn shell_words(line: &str) -> Vec<String> {
    let (mut words, mut word) = (Vec::new(), String::new());
    let (mut quote, mut depth) = (None, 0);
    for character in line.chars() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (None, '\'' | '"') => quote = Some(character),
            (None, '(') => depth += 1,
            (None, ')') if depth > 0 => depth -= 1,
            (None, '#') if word.is_empty() => break,
            (None, ' ' | ';' | ')') if depth == 0 => {
                words.push(std::mem::take(&mut word));
                words.extend((character != ' ').then(|| ";".to_owned()));
                continue;
            }
            _ => {}
        }
        word.push(character);
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

/// The arguments at the start of `words`, up to an operator or a redirection.
fn arguments(words: &[String]) -> Vec<String> {
    // Tables in Markdown escape the pipe.
    let ends =
        |word: &str| word.trim_start_matches(['2', '\\']).starts_with(['|', '&', ';', '<', '>']);
    let arguments = words.iter().take_while(|word| !ends(word));
    arguments.map(|word| word.trim_matches(['\'', '"']).to_owned()).collect()
}

/// The commands in a line of a shell script, including those in `$(…)`.
fn in_shell(line: &str) -> Vec<Mention> {
    let words = shell_words(line);
    let mut found = Vec::new();
    for (at, word) in words.iter().enumerate() {
        let is_program = word == "ranch" || word.ends_with("bin/ranch");
        let is_start =
            |before: &String| BEFORE_COMMAND.contains(&&**before) || before.contains('=');
        if is_program && words[..at].last().is_none_or(is_start) {
            // A variable may stand in for a required option.
            let is_example = !words[..at].iter().any(|word| word.starts_with("RANCH_"));
            found.push(Mention { words: arguments(&words[at + 1..]), is_example });
        } else if let Some((_, inner)) = word.split_once("$(") {
            found.extend(in_shell(inner));
        }
    }
    found
}

/// The commands between backticks, which may continue in the next line of a comment or string.
fn in_sentences(text: &str) -> Vec<Mention> {
    let lines = text.lines().map(|line| {
        let line = line.trim().trim_end_matches('\\');
        ["///", "//!", "//", "# ", "* "].iter().find_map(|it| line.strip_prefix(it)).unwrap_or(line)
    });
    let text = lines.collect::<Vec<_>>().join(" ");
    let commands = text.split("`ranch ").skip(1).filter_map(|rest| rest.split_once('`'));
    let mention = |(command, _): (&str, &str)| {
        let mut words = arguments(&shell_words(command.trim_end_matches('\\')));
        // The rest is left out, or is filled in when the message is printed.
        let is_open = |(at, word): (usize, &String)| {
            let is_any_command = at == 0 && (word == "COMMAND" || word.starts_with('{'));
            is_any_command || word == "…" || word.starts_with("--{")
        };
        let known = words.iter().enumerate().position(is_open);
        words.truncate(known.unwrap_or(words.len()));
        Mention { words, is_example: false }
    };
    commands.map(mention).collect()
}

/// Joins each line that ends with a backslash to the next.
fn join_continued(text: &str) -> String {
    text.split("\\\n").map(str::trim).collect::<Vec<_>>().join(" ")
}

fn in_file(extension: &str, text: &str) -> Vec<Mention> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text);
    let mut found = in_sentences(code);
    let text = join_continued(text);
    if extension == "md" {
        let blocks = text.split("```").skip(1).step_by(2);
        let scripts =
            blocks.filter(|block| block.starts_with("sh\n") || block.starts_with("bash\n"));
        found.extend(scripts.flat_map(str::lines).flat_map(in_shell));
    }
    for line in text.lines().filter(|line| line.starts_with("ExecStart=")) {
        // For systemd, `${NAME}` is one argument, and `$NAME` any number of them.
        let words = line.split(' ').filter(|word| !word.starts_with('$') || word.contains('{'));
        found.extend(in_shell(&words.collect::<Vec<_>>().join(" ")));
    }
    found
}

fn in_directory(dir: &Path, found: &mut Vec<(String, Mention)>) {
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        let (stem, extension) = name.rsplit_once('.').unwrap_or((&name, ""));
        let is_of_local_cluster = name == "data" && !dir.ends_with("crates");
        if stem.is_empty() || SKIPPED.contains(&stem) || is_of_local_cluster {
            continue;
        }
        if path.is_dir() {
            in_directory(&path, found);
        } else if EXTENSIONS.contains(&extension) {
            let mentions = in_file(extension, &fs::read_to_string(&path).unwrap());
            found.extend(mentions.into_iter().map(|it| (path.display().to_string(), it)));
        }
    }
}

/// The examples in the help of a command and its subcommands. Two spaces begin their explanation.
fn in_help(command: &Command, found: &mut Vec<(String, Mention)>) {
    let help = command.get_after_help().map_or_default(ToString::to_string);
    for line in join_continued(&help).lines().filter(|line| line.starts_with("  ")) {
        let example = line.trim_start().split("  ").next().unwrap_or_default();
        let place = format!("the help of {}", command.get_name());
        found.extend(in_shell(example).into_iter().map(|mention| (place.clone(), mention)));
    }
    command.get_subcommands().for_each(|command| in_help(command, found));
}

fn with_any_values(command: Command) -> Command {
    let command = command.mut_args(|argument| {
        let takes_values = argument.get_action().takes_values();
        if takes_values { argument.value_parser(ValueParser::os_string()) } else { argument }
    });
    command.mut_subcommands(with_any_values)
}

/// Why the parser rejects a command, if it does.
fn fault(parser: &mut Command, Mention { words, is_example }: &Mention) -> Option<String> {
    let line = std::iter::once("ranch").chain(words.iter().map(String::as_str));
    let mut error = parser.try_get_matches_from_mut(line.clone()).err()?;
    if error.kind() == ErrorKind::UnknownArgument {
        // It may be a text that begins with `-`. This parser is too slow for all commands.
        let line: Vec<_> = line.map(Into::into).collect();
        error = crate::cli::arguments::parse(&with_any_values(Cli::command()), &line).err()?;
    }
    let is_fine = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        // `InvalidValue` is an option without its value.
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        | ErrorKind::InvalidValue => !is_example,
        _ => false,
    };
    (!is_fine).then(|| error.to_string().lines().next().unwrap_or_default().to_owned())
}

#[test]
fn every_named_command_exists() {
    // Several checkouts may share a target directory, and with it this binary.
    let root = std::env::var_os("CARGO_MANIFEST_DIR").unwrap();
    let mut found = Vec::new();
    in_help(&Cli::command(), &mut found);
    let in_helps = found.len();
    in_directory(Path::new(&root), &mut found);
    assert!(in_helps > 100 && found.len() > 700, "only {in_helps} and {}", found.len());
    let mut parser = with_any_values(Cli::command());
    let describe = |(place, mention): &(String, Mention)| {
        Some(format!(
            "{place}: ranch {}: {}",
            mention.words.join(" "),
            fault(&mut parser, mention)?
        ))
    };
    let faults: Vec<_> = found.iter().filter_map(describe).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn finds_wrong_commands_wherever_they_are() {
    let mut parser = with_any_values(Cli::command());
    for (extension, text, faults) in [
        ("rs", "\"run `ranch tenant \\\n    revive {id}`\"", 1),
        ("rs", "/// See `ranch status\n/// --jsn`, and `ranch tenant purge`.", 1),
        ("md", "`ranch status now` or `ranch restore --tenant ID`", 1),
        ("md", "```sh\nuntil ranch stats | grep -q x; do ranch status; done # ranch x\n```", 1),
        ("md", "```sh\nKEY=$(ranch tenant new will) ranch read 'a b' 2>&1\nranch mv a/\n```", 2),
        ("service", "ExecStart=/usr/bin/ranch node \\\n  --nme a", 1),
    ] {
        let mentions = in_file(extension, text);
        let found = mentions.iter().filter_map(|mention| fault(&mut parser, mention));
        assert_eq!(found.count(), faults, "{text}: {mentions:?}");
    }
}
