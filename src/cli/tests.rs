//! Tests of the command line arguments.

#[cfg(feature = "server")]
mod named_commands;

use clap::CommandFactory;

use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(line.split_whitespace())
}

#[test]
fn the_arguments_are_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn accepts_all_documented_commands() {
    for line in [
        "ranch up --config ranch.toml --data-dir d --tenants t.json --admin-key k --listen a:1",
        "ranch node --name node1",
        "ranch node drain node1 --json",
        "ranch node undrain 2",
        "ranch node remove node4 --wait",
        "ranch router --listen 127.0.0.1:1 --tenants t.json",
        "ranch status --json --admin-key k --url http://h:1",
        "ranch verify-state --json --timeout-s 60 --admin-key k",
        "ranch doctor --json --name node1 --config ranch.toml --admin-key k",
        "ranch tenant add will --quota-mb 1.5 --email w@example.org",
        "ranch admin-key list --json",
        "ranch admin-key add --label l --expires-at 2030-01-31T00:00:00Z --new-key k",
        "ranch admin-key revoke first --admin-key k",
        "ranch certs revoke old/router.crt",
        "ranch tenant list --json",
        "ranch tenant show will",
        "ranch tenant set will --quota-mb none --rate-per-s 5 --calls-per-day 7 --profile memory",
        "ranch tenant quota will 1.5",
        "ranch tenant quota will none --json",
        "ranch tenant disable will",
        "ranch tenant restore will",
        "ranch tenant enable will",
        "ranch read notes/todo --as-of 2026-12-28",
        "ranch export notes/ --path notes/",
        "ranch import notes/ --path notes/",
        "ranch tenant purge will --yes",
        "ranch tenant key add will --role ro --label l --expires-at 2030-01-31T00:00:00Z",
        "ranch tenant key add will --scope index:agents/anna/ --scope shared/:ro",
        "ranch tenant key list will --json",
        "ranch edit notes/todo --phext p",
        "ranch phexts --long --limit 7 --after index",
        "ranch history notes/todo --long",
        "ranch completions zsh",
        "ranch tenant key revoke will k-1a2b3c4d",
        "ranch tenant stats will",
        "ranch tenant archive will -",
        "ranch backup d --keep 3 --rate-mb-s 0.5 --patience-s 5 --json --admin-key k",
        "ranch backup d --list",
        "ranch backup d --every 1h --keep-all",
        "ranch backup --due --config f",
        "ranch backup --forget s3://bucket/x@host:9000",
        "ranch backup d --prune --keep 2 --keep-daily 7",
        "ranch backup s3://bucket/x --keep-hourly 24 --keep-daily 7 --keep-monthly 12",
        "ranch backup --new-key k",
        "ranch verify s3://bucket --encryption-key-file k",
        "ranch restore d --tenant will --in-place --dry-run --encryption-key-file k",
        "ranch backup ./s3://bucket",
        "ranch backup C:/backups",
        "ranch export at-12:30.phext --allow-empty --overwrite",
        "ranch import notes/ --update --dry-run",
        "ranch verify d --backup n --json",
        "ranch restore d --backup n --rate-mb-s 8 --url http://h:1",
        "ranch restore d --tenant will --as old --json",
        "ranch read 1.1.1;1.1.1;1.1.1 --key k --phext p",
        "ranch write notes/todo text --if-revision 7",
        "ranch write notes/todo -",
        "ranch write claims/7 anna --if-absent --ttl 60",
        "ranch touch claims/7 --ttl 0 --if-revision 7",
        "ranch lock locks/report --ttl 30 --wait 0 --phext p -- make -j 2",
        "ranch write notes/todo --if-absent -- --if-abset",
        "ranch append 1.1.1/1.1.1/1.1.1 -- -x",
        "ranch delete agent.1.1/notes.x.1/1.1.1",
        "ranch list 1.5.*/3.7.3/* --long --limit 10 --after 1.5.1/3.7.3/1.1.1",
        "ranch list",
        "ranch search new leader --in notes/ --phext p --order newest --limit 7 --case --json",
        "ranch search --regex a.b -- -c",
        "ranch read notes/todo --at 2026-01-02T03:04:05Z",
        "ranch history notes/todo --limit 7 --json --phext p",
        "ranch revert notes/todo --at 17",
        "ranch revert -r notes/ --at 10m --dry-run --skip-lost --json",
        "ranch revert -r --all --at 10m",
        "ranch mv notes/ old/ --overwrite --dry-run",
        "ranch cp / --phext a --to-phext b --json",
        "ranch delete -r 2.1 -n",
        "ranch diff notes/ --at 1h --until 17 --all --patch",
        "ranch list --deleted --at 10m",
        "ranch history notes/todo --erase",
        "ranch export old.jsonl --as-of 2h",
        "ranch tenant set will --history 30d",
        "ranch tenant set will --history 0",
        "ranch watch notes/ --from 7 --every --json --texts --limit 1 --phext p",
        "ranch watch",
        "ranch import file.phext --phext p",
        "ranch import notes.md --at notes/todo --replace",
        "ranch import --format tar - --dry-run",
        "ranch import notes/ --at notes/ --texts --phext p",
        "ranch export notes/ --at notes/",
        "ranch export --phext p -",
        "ranch export --format jsonl",
        "ranch bench --clients 64 --seconds 10 --size 1024 --mode write --tenants 3 --rate 100",
        "ranch bench --target etcd --etcd-url http://a:1,http://b:2",
    ] {
        if let Err(error) = parse(line) {
            panic!("{line}: {error}");
        }
    }
}

/// Otherwise a misspelt option would be stored as a text.
#[test]
fn no_argument_accepts_an_option_as_its_value() {
    fn check(command: &clap::Command) {
        for argument in command.get_arguments() {
            let takes_any = argument.is_allow_hyphen_values_set()
                || argument.is_allow_negative_numbers_set()
                || argument.is_trailing_var_arg_set();
            assert!(!takes_any, "{} {}", command.get_name(), argument.get_id());
        }
        command.get_subcommands().for_each(check);
    }
    check(&Cli::command());
}

#[test]
fn errors_name_the_mistake() {
    for (line, part) in [
        ("ranch read 5", "malformed coordinate"),
        ("ranch read 0.1.1/1.1.1/1.1.1", "malformed coordinate"),
        ("ranch list 1..2", "malformed pattern"),
        ("ranch tenant add Will", "tenant's id"),
        ("ranch write a/b x --if-absent --if-revision 3", "cannot be used with"),
        ("ranch write notes/todo --if-abset", "--if-absent"),
        ("ranch append notes/todo -x", "-x"),
        ("ranch import notes.md --at notes/todo --format phext", "cannot be used with"),
        ("ranch import notes --at 5", "malformed coordinate"),
        ("ranch bench --clients 0", "0"),
        ("ranch statsu", "status"),
        ("ranch revert notes/todo", "--at"),
        ("ranch revert -r --at 10m", "PATH"),
        ("ranch delete -r", "PATH"),
        ("ranch mv notes/", "TO"),
        ("ranch tenant set will --history 30", "such as 90m"),
        ("ranch watch --texts", "--json"),
        ("ranch restore d --as old", "--tenant"),
        ("ranch restore d --tenant Will", "tenant's id"),
        ("ranch backup d --keep 0", "0"),
        ("ranch backup d --prune", "--keep"),
        ("ranch backup d --every 0", "seconds"),
        ("ranch backup d --due", "cannot be used with"),
        ("ranch backup --due --keep 1", "cannot be used with"),
        ("ranch backup s3:///x", "s3://BUCKET/PREFIX"),
        ("ranch backup", "<DIR>"),
        ("ranch backup d --new-key k", "cannot be used with"),
        ("ranch backup d --keep-daily 0", "0"),
        ("ranch restore d --in-place", "--tenant"),
        ("ranch restore d --tenant will --allow-other-origin", "--in-place"),
        ("ranch restore d --tenant will --dry-run", "--in-place"),
        ("ranch backup s3:host/bucket", "URLs are not supported"),
        ("ranch backup root@nas:/backups", "URLs are not supported"),
        ("ranch restore gs://bucket/x", "URLs are not supported"),
        ("ranch export https://example.org/notes/", "URLs are not supported"),
        ("ranch tenant archive will s3://bucket/will.tar", "URLs are not supported"),
        ("ranch import notes/ --update --replace", "cannot be used with"),
        ("ranch backup d --rate-mb-s fast", "number of MB"),
    ] {
        let error = parse(line).expect_err(line).to_string();
        assert!(error.contains(part), "{line}: {error}");
    }
}

#[test]
fn help_has_examples() {
    let mut command = help::grouped(Cli::command());
    assert!(command.render_long_help().to_string().contains("ranch up"));
    let with_examples =
        ["up", "write", "list", "import", "export", "bench", "status", "verify-state", "backup"];
    for name in with_examples.into_iter().chain(["touch", "cp", "mv"]) {
        let command = command.find_subcommand_mut(name).unwrap();
        let help = command.render_long_help().to_string();
        assert!(help.contains("Example"), "{name}");
        assert!(help.contains(&format!("\n  ranch {name} ")), "{name}");
    }
    assert!(!help::examples().contains("\nranch "), "all examples are indented");
}

#[test]
fn help_lists_connection_options_after_those_of_the_command() {
    let help = |line: &str| parse(line).expect_err(line).to_string();
    for (line, own) in [("ranch write -h", "--phext"), ("ranch tenant add -h", "--quota-mb")] {
        let help = help(line);
        let (first, shared) = help.split_once("Connection options:").expect(&help);
        assert!(first.contains(own) && first.contains("--json"), "{help}");
        assert!(!first.contains("--url <") && shared.contains("--url <"), "{help}");
    }
    assert!(!help("ranch up -h").contains("Connection options"));
}

#[test]
fn every_duration_may_have_a_unit() {
    fn check(command: &clap::Command) {
        for argument in command.get_arguments() {
            let name = argument.get_id().as_str();
            let is_rate = name.starts_with("rate_");
            let is_duration = ["_s", "seconds", "ttl"].iter().any(|end| name.ends_with(end))
                || argument.get_value_names().is_some_and(|names| names[0] == "SECONDS");
            if is_duration && !is_rate && argument.get_action().takes_values() {
                let parser = argument.get_value_parser().clone();
                let alone =
                    clap::Command::new("ranch").arg(clap::Arg::new("a").value_parser(parser));
                let parsed = alone.try_get_matches_from(["ranch", "20s"]);
                assert!(parsed.is_ok(), "{} {name}", command.get_name());
            }
        }
        command.get_subcommands().for_each(check);
    }
    check(&Cli::command());
}
