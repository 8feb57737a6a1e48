//! The text of `ranch --help`, which lists the commands in a group for each kind of reader,
//! and the section for connection options in each command's help.

use clap::Command;

/// Heading of the commands that no group names.
const EVERYDAY: &str = "Commands for notes and files";
/// The other groups. Within a group, commands keep the order of the enum `Command`.
const GROUPS: [(&str, &str); 4] = [
    ("Commands for logging in", "login logout whoami key context"),
    ("Commands for agents and scripts", "mcp operations watch lock touch completions"),
    ("Commands for tenants and backups", "usage tenant admin-key backup verify restore"),
    (
        "Commands for operators",
        "up init deploy reset node router upgrade status notify cluster certs verify-state doctor \
         recover debug bench",
    ),
];
/// The ids of the options that say which ranch a command uses, and how it connects.
const CONNECTION: &str = "url ca context key admin_key patience_s idle_timeout_s config data_dir";
/// Maximum width of the help, in columns.
pub const WIDTH: usize = 100;

/// The example that exists only with the feature `server`.
const SERVER_EXAMPLE: &str = "
  ranch up                                 start a cluster on this machine";
const EXAMPLES: &str = "
  ranch login https://ranch.example.org    save a ranch's address and your key
  ranch write notes/todo.md 'feed horses'  store text at a path
  ranch read notes/todo.md                 print it
  ranch list notes/                        list the paths in a folder
  ranch search horses                      run a full-text search
  ranch history notes/todo.md              list earlier versions; `ranch revert` restores one
  ranch import notes/ --at notes/          upload a folder
  ranch sync notes/ notes/ --watch         keep a folder in sync, in both directions
  ranch tenant add will                    add a tenant and print its key
  ranch status                             show nodes, shards and problems

A scroll is text or a file at a path, such as notes/todo.md, and a phext is a named collection of
scrolls. Commands also accept a phext coordinate, such as 1.1.1/1.1.1/1.1.1, in place of a path.

Commands use the address and key from `ranch login`, or RANCH_URL and RANCH_KEY. They need neither
in or below the directory in which `ranch up` runs. `ranch COMMAND --help` describes a command.";

/// The text after the options.
pub fn examples() -> String {
    let of_server = if cfg!(feature = "server") { SERVER_EXAMPLE } else { "" };
    format!("Examples:{of_server}{EXAMPLES}")
}

/// Lists the connection options after a command's own. In a command without `--url`, such as a
/// server, options with the same names are its own.
pub fn with_connection_section(command: Command) -> Command {
    let connects = command.get_arguments().any(|option| option.get_id() == "url");
    command.mut_subcommands(with_connection_section).mut_args(|option| {
        let is_shared = connects && CONNECTION.split(' ').any(|id| option.get_id() == id);
        if is_shared { option.help_heading("Connection options") } else { option }
    })
}

/// Replaces the single list of commands in the help, because clap has no headings for commands.
pub fn grouped(parser: Command) -> Command {
    let heading_of = |command: &Command| {
        let has_it = |names: &str| names.split(' ').any(|name| name == command.get_name());
        GROUPS.iter().find(|(_, names)| has_it(names)).map_or(EVERYDAY, |(heading, _)| heading)
    };
    let list = |heading: &'static str| {
        let members = parser.get_subcommands().filter(|command| heading_of(command) == heading);
        let mut group = Command::new("ranch")
            .subcommands(members.cloned())
            .subcommand_help_heading(heading)
            .disable_help_subcommand(true)
            .disable_help_flag(true)
            .max_term_width(WIDTH)
            .help_template("{all-args}");
        group.render_help().ansi().to_string()
    };
    let headings = std::iter::once(EVERYDAY).chain(GROUPS.map(|(heading, _)| heading));
    let lists = headings.map(list).collect::<Vec<_>>().join("\n");
    let bold = *parser.get_styles().get_header();
    parser.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{lists}\n\
         {bold}Options:{bold:#}\n{{options}}{{after-help}}"
    ))
}
