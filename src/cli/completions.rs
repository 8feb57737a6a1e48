//! `ranch completions` prints a script with which a shell completes commands and options.

use clap::Args;
use clap_complete::Shell;
use ranch_cli::error::CliError;
use ranch_cli::output;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  source <(ranch completions bash)     in ~/.bashrc
  source <(ranch completions zsh)      in ~/.zshrc, after compinit
  ranch completions fish | source      in ~/.config/fish/config.fish

The package and `make install` install the scripts for these three shells.")]
pub struct CompletionsArgs {
    /// Shell for which to print the script.
    #[arg(value_enum)]
    shell: Shell,
}

pub fn run(args: &CompletionsArgs, mut command: clap::Command) -> Result<(), CliError> {
    // The generator would panic if the reader closed standard output.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "ranch", &mut script);
    output::raw(&script)
}
