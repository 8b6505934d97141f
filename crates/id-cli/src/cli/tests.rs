use id_client::id_proto::DEFAULT_TOPIC;

use std::time::Duration;

use super::*;

pub(super) const ID: &str = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";

/// Returns the names that lead to each subcommand, nested ones included.
pub(super) fn subcommand_paths(command: &clap::Command) -> Vec<Vec<String>> {
    let paths = command.get_subcommands().flat_map(|subcommand| {
        let tails = subcommand_paths(subcommand).into_iter().chain([vec![]]);
        tails.map(|tail| [vec![subcommand.get_name().to_owned()], tail].concat())
    });
    paths.collect()
}

fn peers(args: &[&str]) -> Result<PeersArgs, clap::Error> {
    let command_line = ["id-cli", "peers"].iter().chain(args);
    match Cli::try_parse_from(command_line)?.invocation {
        Invocation::Command(Command::Peers(args)) => Ok(args),
        other => panic!("{other:?}"),
    }
}

#[test]
fn definition_is_valid() {
    command().debug_assert();
    help::with_plain_switches(command()).debug_assert();
}

/// Returns the arguments of each `id-cli` call in an example line.
fn calls(line: &str) -> Vec<Vec<String>> {
    let invitation = None;
    let network_tag = id_client::id_proto::Network::public().tag();
    let peers = vec![ID.parse::<id_client::id_proto::iroh_base::PublicKey>().unwrap().into()];
    let ticket = id_client::id_proto::Ticket { network_tag, peers, invitation };
    // Two spaces start the example's description.
    let line = line.trim_start().split("  ").next().unwrap_or_default();
    let line = line.replace("idticket…", &ticket.to_string()).replace("9f86…", ID);
    let words = shlex::split(&line.replace("\"$(", "| ").replace(")\"", ""));
    // A line of prose may fail to split because of an apostrophe, but a command must not.
    assert!(words.is_some() || !line.starts_with("id-"), "{line}");
    let words = words.unwrap_or_default();
    let calls = words.split(|word| ["|", "||", "&&", ";"].contains(&word.as_str()));
    let no_redirection = |word: &&String| !word.starts_with(['<', '>']);
    let of_call = |call: &[String]| call.iter().filter(no_redirection).cloned().collect();
    let calls = calls.map(of_call).filter(|call: &Vec<String>| !call.is_empty());
    calls.filter(|call| call[0] == "id-cli").collect()
}

#[test]
fn all_examples_parse() {
    let cli = Cli::command();
    for command in cli.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = command.get_name();
        let help = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
        let (_, examples) = help.split_once("Examples:\n").unwrap_or_default();
        let examples = examples.lines().take_while(|line| line.starts_with("  "));
        let calls: Vec<_> = examples.flat_map(calls).collect();
        let is_own = |call: &Vec<String>| {
            call.get(1) == Some(&name.to_owned())
                || command
                    .get_visible_aliases()
                    .any(|alias| call.get(1).is_some_and(|it| it == alias))
        };
        assert!(calls.iter().any(is_own), "`{name} --help` has no example");
        for call in calls {
            assert!(Cli::try_parse_from(&call).is_ok(), "{name}: {call:?}");
        }
    }
}

#[test]
fn examples_are_split_like_shell_input() {
    let call = |line| calls(line).iter().map(|call| call.join(" ")).collect::<Vec<_>>();
    assert_eq!(call("  id-cli peers --json | jq .summary"), ["id-cli peers --json"]);
    assert_eq!(call("  id-cli diff a b >/dev/null || echo 'id-cli'"), ["id-cli diff a b"]);
    assert_eq!(call("  id-node --bootstrap \"$(id-cli ticket)\"  joins"), ["id-cli ticket"]);
    assert_eq!(call("  id-cli ping   is it there?"), ["id-cli ping"]);
}

#[test]
fn help_names_the_default_topic() {
    let help = Cli::command().find_subcommand_mut("peers").unwrap().render_long_help();
    assert!(help.to_string().contains(DEFAULT_TOPIC));
}

#[test]
fn help_and_usage_errors_show_no_secret() {
    let error = peers(&["--topic-secret", "hunter2", "--depth", "x"]).unwrap_err();
    assert!(!error.to_string().contains("hunter2"));
}

#[test]
fn depth_is_a_number_of_hops_or_minus_one() {
    assert_eq!(peers(&[]).unwrap().crawl.depth, 1);
    assert_eq!(peers(&["--depth", "0"]).unwrap().crawl.depth, 0);
    assert_eq!(peers(&["--depth", "-1"]).unwrap().crawl.depth, -1);
    assert_eq!(peers(&["--depth=-1"]).unwrap().crawl.depth, -1);
    for wrong in ["-2", "1.5", "", "all", "3000000000"] {
        assert!(peers(&["--depth", wrong]).is_err(), "{wrong}");
    }
}

#[test]
fn time_is_positive_and_may_be_a_fraction() {
    assert_eq!(peers(&["--timeout", "2.5"]).unwrap().crawl.timeout, Duration::from_millis(2500));
    for wrong in ["0", "-1", "nan", "inf", "1e300", "soon", ""] {
        assert!(peers(&["--timeout", wrong]).is_err(), "{wrong}");
    }
}

#[test]
fn zero_limits_are_rejected() {
    assert!(peers(&["--max-peers", "0"]).is_err());
    assert!(peers(&["--concurrency", "0"]).is_err());
}

#[test]
fn mdns_is_on_by_default() {
    assert!(!peers(&[]).unwrap().no_mdns);
    assert!(peers(&["--no-mdns"]).unwrap().no_mdns);
    assert!(!peers(&["--no-mdns=false"]).unwrap().no_mdns);
}

#[test]
fn dns_names_are_validated() {
    let names = peers(&["--bootstrap-dns", "a.example,b.example"]).unwrap().bootstrap_dns;
    assert_eq!(names.unwrap().0, ["a.example", "b.example"]);
    assert!(peers(&["--bootstrap-dns", "not a name"]).is_err());
}

#[test]
fn explain_defaults_to_local_node() {
    let id = ID;
    let at = |args: &[&str]| match Cli::try_parse_from([&["id-cli", "explain", id], args].concat())
    {
        Ok(Cli { invocation: Invocation::Command(Command::Explain(args)), .. }) => Some(args.at),
        _ => None,
    };
    assert_eq!(at(&[]), Some(At::Local));
    assert_eq!(at(&["--at", "local"]), Some(At::Local));
    assert_eq!(at(&["--at", id]), Some(At::Node(id.parse().unwrap())));
    assert_eq!(at(&["--at", "else,where"]), None);
}

#[test]
fn conflicting_flags_are_rejected() {
    assert!(peers(&["--rpc", "--gossip"]).is_err());
    assert!(peers(&["--resume", "file", "--gossip"]).is_ok());
    assert!(peers(&["--json", "--format", "tsv"]).is_err());
    assert!(peers(&["--discover", "--discover-to", ID, "--key", "file"]).is_err());
    assert!(peers(&["--discover-to", ID]).is_err(), "needs a key");
    assert!(peers(&["--key", "file"]).is_err(), "needs a node");
    assert!(peers(&["--discover-to", ID, "--key", "file"]).is_ok());
    assert!(peers(&["--gossip", "--discover"]).is_ok());
    assert!(peers(&["--relay", "default", "--no-relay"]).is_err());
    assert!(peers(&["--topic-secret", "a", "--topic-secret-file", "b"]).is_err());
}

#[test]
fn every_time_takes_seconds_and_units() {
    let root = command();
    let mut n_flags = 0;
    for path in subcommand_paths(&root) {
        let command = path.iter().fold(&root, |it, name| it.find_subcommand(name).unwrap());
        let is_time = |arg: &&clap::Arg| arg.get_value_names().is_some_and(|it| it[0] == "TIME");
        // Skip `doctor`, whose TIME options are node settings with their own parsers.
        for arg in command.get_arguments().filter(is_time).filter(|_| path[0] != "doctor") {
            let flag = clap::Arg::new("time").value_parser(arg.get_value_parser().clone());
            let alone = clap::Command::new("").no_binary_name(true).arg(flag);
            for (text, secs) in [("90", 90), ("90s", 90), ("5m", 300), ("1d", 86_400)] {
                let matches = alone.clone().try_get_matches_from([text]).unwrap();
                let parsed = match matches.try_get_one::<Duration>("time") {
                    Ok(time) => time.unwrap().as_secs(),
                    Err(_) => (*matches.get_one::<u32>("time").unwrap()).into(),
                };
                assert_eq!(parsed, secs, "{path:?} {arg} {text}");
            }
            n_flags += 1;
        }
    }
    assert!(n_flags > 20, "{n_flags}");
}

#[test]
fn query_parses_alike_without_the_other_commands() {
    let lines = [
        "peers",
        "peers -vv --json --depth 0 --tag role=db --expect a,b --data-dir here",
        "peers --gossip --timeout 5m --no-mdns",
        "status --json -v",
    ];
    let words =
        |line: &str| ["id-cli"].into_iter().chain(line.split(' ')).map(Into::into).collect();
    for line in lines {
        let words: Vec<OsString> = words(line);
        let whole = Cli::from_arg_matches(&command().get_matches_from(&words)).unwrap();
        assert_eq!(format!("{:?}", parse_query(&words).unwrap()), format!("{whole:?}"));
    }
    for line in ["peers --help", "peers --rpc --gossip", "peers --nonsense", "-v peers", "ping"] {
        assert!(parse_query(&words(line)).is_none(), "{line}");
    }
}
