//! The top-level parser, which combines the client and server commands.

mod arguments;
mod completions;
mod help;
mod variables;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
#[cfg(not(feature = "server"))]
use ranch_cli::OperatorCommand;
use ranch_cli::error::CliError;
use ranch_cli::{ClientCommand, build, output};
use ranch_terminal::notice;

#[cfg(feature = "server")]
use crate::server::OperatorCommand;

/// A replicated store for the notes, files and memories of people and AI agents.
#[derive(Debug, Parser)]
#[command(name = "ranch", version = build::name())]
#[command(after_help = help::examples(), max_term_width = help::WIDTH)]
#[command(mut_subcommands = arguments::with_json)]
#[command(mut_subcommands = help::with_connection_section)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

// `help::GROUPS` decides under which heading the help lists a command.
#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Operator(OperatorCommand),
    #[command(flatten)]
    Client(ClientCommand),
    /// Print a shell completion script.
    #[command(alias = "completion")]
    Completions(completions::CompletionsArgs),
}

/// Parses the arguments, executes the command and reports an error. `commit` is the one that the
/// binary was built from.
pub fn main(commit: Option<&'static str>) -> ExitCode {
    build::set_commit(commit);
    let parser = Cli::command();
    if !ranch_cli::is_lock_guard() {
        variables::warn_of_misspelt(&parser);
    }
    let words: Vec<_> = std::env::args_os().collect();
    // Rendering the list of commands would slow down every command.
    let names_command = words.get(1).is_some_and(|word| parser.find_subcommand(word).is_some());
    let parser = if names_command { parser } else { help::grouped(parser) };
    let arguments = arguments::parse(&parser, &words).unwrap_or_else(|error| error.exit());
    output::set_json(arguments::asks_for_json(&arguments));
    let command = Cli::from_arg_matches(&arguments).unwrap_or_else(|error| error.exit()).command;
    let needs_output = command.needs_output();
    match command.run() {
        Ok(()) => ExitCode::SUCCESS,
        // The reader of the output, such as `head`, has closed it.
        Err(error) if error.is_broken_pipe() && !needs_output => ExitCode::SUCCESS,
        Err(error @ CliError::Reported { .. }) => error.exit_code(),
        Err(error) => {
            notice(&format!("ranch: {error}"));
            error.exit_code()
        }
    }
}

impl Command {
    /// Whether the command prints before its work is done or its result is known, in which case a
    /// closed standard output must not count as success.
    fn needs_output(&self) -> bool {
        match self {
            Self::Operator(command) => command.needs_output(),
            Self::Client(command) => command.needs_output(),
            Self::Completions(_) => false,
        }
    }

    fn run(self) -> Result<(), CliError> {
        match self {
            Self::Operator(command) => command.run(),
            Self::Client(command) => command.run(),
            Self::Completions(args) => completions::run(&args, Cli::command()),
        }
    }
}

#[cfg(test)]
mod tests;
