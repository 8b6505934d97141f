//! Reads each of the observer's surfaces (its commands, HTTP endpoints, DNS server and library) as
//! a user would, and extracts what each reports about `n03`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::Instant,
};

use anyhow::Result;
use id_harness::{Program, poll, swarm::REST};

use super::{DATABASE, OBSERVER, read};
use crate::{
    catalog::{PATIENCE, manual, readme, roster::until},
    network::addr,
    world::World,
};

const RULES: &str = include_str!("../../../../../docs/alerts.yml");
const HOSTS_SCRIPT: &str = include_str!("../../../../../examples/script/hosts.sh");

/// Shell definitions that precede every script. `DOCUMENT` is a jq filter that summarizes a JSON
/// listing of peers.
const PRELUDE: &str = r#"set +e; PATH=$PWD/bin:$PATH; export NO_COLOR=1
peers() { id-cli peers --progress none "$@" 2>/dev/null; }
web() { curl -s "127.0.0.1:9479$1"; }
N03='select(.name // "" | startswith("n03"))'
DOCUMENT="[(.peers[] | $N03 | .ip + \" \" + .state), (.gone[]? | $N03 | .state),
  if .crawl.complete then \"complete\" else \"incomplete \" + .summary.standing end,
  (select(.summary.isolated) | \"cut off\"),
  (.summary.selected // empty | \"\(.) selected\")] | join(\", \")"
"#;

/// Declares [`Readings`] with a field for each surface, so that every test case must state an
/// expectation for all of them.
macro_rules! surfaces {
    ($($name:ident: $reader:expr,)*) => {
        /// The expected output of each surface.
        #[derive(Debug)]
        pub(super) struct Readings { $(pub(super) $name: &'static str,)* }

        impl Readings {
            fn all(&self) -> Vec<(&'static str, &'static str, Reader)> {
                use Reader::{Function, Script};
                vec![$((stringify!($name), self.$name, $reader),)*]
            }
        }
    };
}

enum Reader {
    Script(&'static str),
    Function(fn(&Surfaces, &World) -> Result<String>),
}

// The streams are reduced to their last line about `n03`, and the handler's log is read whole.
surfaces! {
    json: Script(r#"peers --tag role=db --json | jq -r "$DOCUMENT""#),
    table: Script(r"peers --tag role=db | sed -En 's/ +0\.[0-9]+\.[^ ]+//; s/ [1-9][0-9ms]+ / Ns /; s/ - / /; s/^n03[^ ]*(.*)role=db/\1/p'"),
    tsv: Script("peers --format tsv | grep -q n03 && echo listed"),
    exit_code: Script("peers --tag role=db >/dev/null; echo $?"),
    service_filter: Script(r#"peers --tag svc.db=up | grep -q ^n03 && echo selected"#),
    hosts_script: Script("sh hosts.sh >hosts 2>/dev/null; code=$?; grep -q n03 hosts && echo listed,; echo exit $code"),
    addresses: Script("sh addresses.sh 2>log; code=$?; grep -o 'id-cli forward' log; echo exit $code"),
    wrong_user: Script(r#"ID_CLI_DATA_DIR=mistyped peers --timeout 1 --json; echo $?
        unset ID_CLI_DATA_DIR XDG_DATA_HOME; export HOME=$PWD/other
        sh addresses.sh 2>/dev/null; echo $?; id-cli peers --timeout 1 2>&1 | grep -o 'another user'"#),
    members: Script(r#"id-cli members >members 2>/dev/null; code=$?
        sed -En '/^$/q; s/^n03[^ ]* +[0-9a-f]+ +(([a-z]+ )+) .*/\1/p' members; echo exit $code"#),
    diff: Script("peers --json >today; id-cli diff yesterday today 2>&1 | grep -E '^[-+].*n03|^error' | cut -d' ' -f1"),
    watch: Script(r"sed -En 's/^[^ ]+ ([-+]) [^ ]+  n03[^ ]*/\1/p' watch | tail -1"),
    handler: Script(r"sed -En 's/^n03[^ ]*/n03/p' syslog"),
    health: Script(r"sed -n 's/.* service db: //p' watch | tail -1; sed -n 's/^db on n03[^ ]* is //p' syslog | tail -1"),
    services: Script(r#"id-cli services --json >services 2>/dev/null; code=$?; jq -r '.services[].health + ","' services; echo exit $code"#),
    dns: Script(r"dig @127.0.0.1 -p 8600 db.service.office.internal | sed -En 's/.*status: ([A-Z]+).*/\1/p; s/^;; flags: qr( aa)?.*ANSWER: ([0-9]+).*/\1 \2/p'"),
    peers_json: Script(r#"web /peers.json | jq -r "$DOCUMENT""#),
    targets: Script(r#"web /targets | jq -r '.[].labels | select(.__meta_id_name | startswith("n03")).__meta_id_state'"#),
    events: Script(r#"jq -r "$N03"' | select(.event != "changed" and .event != "service") | .event + " " + .state' events | tail -1"#),
    alerts: Function(Surfaces::alerts),
    page: Script(r#"web /peers | sed -E 's/.*id="health"//; s/id="summary".*//; s/<[^>]*>//g; s/n03-[0-9a-f]+/n03/' |
        grep -oE 'All is well|This node is [a-z]+|n03 \([a-z ]+\)|services? (down|degraded|out of reach)|[^ ]+ db [0-9/]+ up' | sed '$!s/$/;/'"#),
    doctor: Script(r#"id-cli doctor --json 2>/dev/null | jq -r '.fault // "no fault"'"#),
    explain: Script(r#"id-cli explain "$(jq -r ".peers[] | $N03 | .node_id" yesterday)" --json 2>/dev/null | jq -r '.state // "unknown"'"#),
    library: Function(Surfaces::library),
}

/// The surfaces of the observer, with the programs that follow its streams.
pub(super) struct Surfaces {
    metrics_before: String,
    n_library_events: usize,
    _streams: Vec<Program>,
}

impl Surfaces {
    pub(super) fn watch(world: &World) -> Result<Self> {
        fs::write(world.file("hosts.sh"), HOSTS_SCRIPT)?;
        let [addresses, _, _] = readme::commands("In a script")?;
        fs::write(world.file("addresses.sh"), addresses)?;
        fs::write(world.file("on-event.sh"), manual::MONITORING.recipe("#!/bin/sh")?)?;
        // Lost peers stay targets only at an address that the node has confirmed.
        let is_behind_nat = world.network().addrs(DATABASE).0 != addr(DATABASE);
        until("the database is healthy", || {
            let is_target = is_behind_nat || script(world, "web /targets | grep -c n03")? == "1";
            Ok(is_target && script(world, "peers --tag svc.db=up | grep -c ^n03")? == "1")
        })?;
        let logger = r#"mkdir bin; echo 'echo "$2" >>syslog' >bin/logger; chmod +x bin/logger; touch syslog"#;
        script(world, &format!("{logger}; peers --json >yesterday"))?;
        let streams = [
            "id-cli watch --every 2 >watch 2>watch.log",
            "id-cli watch --exec 'sh on-event.sh' 2>handler",
            "curl -sN 127.0.0.1:9479/events >events",
        ];
        let streams = streams.map(|it| world.start_shell(OBSERVER, &format!("{PRELUDE}exec {it}")));
        let _streams = streams.into_iter().collect::<Result<_>>()?;
        until("the streams have started", || {
            Ok(script(world, "cat handler events | grep -cE '^ready|start'")? == "2")
        })?;
        // Wait for the first round of the background `watch`, by running a second `watch` that
        // starts later and so finishes later.
        script(world, "id-cli watch --times 2 --every 2 >/dev/null")?;
        let n_library_events = world.member_events("library").map_or(0, |it| it.len());
        Ok(Self { metrics_before: metrics(world)?, n_library_events, _streams })
    }

    /// Waits until all surfaces agree with `expected` at once, and returns those that never do.
    pub(super) fn await_readings(&self, world: &World, expected: &Readings) -> Result<Vec<String>> {
        let (deadline, surfaces) = (Instant::now() + PATIENCE, expected.all());
        let reading = |reader: &Reader| match reader {
            Reader::Script(text) => script(world, text),
            Reader::Function(read) => read(self, world),
        };
        for (_, expected, reader) in &surfaces {
            poll(deadline, 10 * REST, || Ok((reading(reader)? == *expected).then_some(())))?;
        }
        let mut differences = Vec::new();
        for (name, expected, reader) in &surfaces {
            let actual = reading(reader)?;
            if actual != *expected {
                differences.push(format!("{name} says {actual:?}, not {expected:?}"));
            }
        }
        Ok(differences)
    }

    fn alerts(&self, world: &World) -> Result<String> {
        alerts(world, &self.metrics_before)
    }

    fn library(&self, world: &World) -> Result<String> {
        let Ok(events) = world.member_events("library") else {
            return Ok("not running".to_owned());
        };
        let events = events[self.n_library_events..].iter();
        let last = events.filter(|it| it.peer.starts_with("n03")).rfind(|it| it.what != "changed");
        let last = last.map_or_else(String::new, |it| format!("{} {}, ", it.what, it.state));
        Ok(last + &world.printed("library", "standing")?.pop().unwrap_or_default())
    }
}

pub(super) fn script(world: &World, text: &str) -> Result<String> {
    read(world.shell(OBSERVER, &format!("{PRELUDE}{text}\nexit 0")))
}

/// Returns the observer's metrics, and `up` as Prometheus would find it for each of its targets.
pub(super) fn metrics(world: &World) -> Result<String> {
    let scrape = r#"web /metrics | grep ^id_; web /targets | jq -r '.[].targets[]' | while read -r at; do
        curl -sf -m 1 -o /dev/null "$at/metrics"; echo "up{job=\"id-node\",instance=\"$at\"} $((!$?))"; done"#;
    Ok(String::from_utf8(world.shell(OBSERVER, &format!("{PRELUDE}{scrape}")).output()?.stdout)?)
}

/// Returns the alerts that fire if the metrics have the values in `before` for an hour, and then
/// their current values for 20 minutes.
pub(super) fn alerts(world: &World, before: &str) -> Result<String> {
    let before: BTreeMap<_, _> = before.lines().filter_map(|it| it.rsplit_once(' ')).collect();
    let now = metrics(world)?;
    let series = now.lines().filter_map(|it| it.rsplit_once(' ')).map(|(series, value)| {
        let values = format!("{}x60 {value}x20", before.get(series).unwrap_or(&value));
        serde_json::json!({ "series": series, "values": values })
    });
    let test = serde_json::json!({ "rule_files": ["alerts.yml"], "tests": [{
        "interval": "1m",
        "input_series": series.collect::<Vec<_>>(),
        "promql_expr_test": [{ "expr": "ALERTS{alertstate='firing'}", "eval_time": "80m", "exp_samples": [] }],
    }]});
    fs::write(world.file("alerts.yml"), RULES)?;
    fs::write(world.file("alerts.test.yml"), test.to_string())?;
    let report = script(world, "promtool test rules alerts.test.yml 2>&1")?;
    let names = report.split("alertname=\"").skip(1).filter_map(|it| it.split('"').next());
    let names = Vec::from_iter(names.collect::<BTreeSet<_>>()).join(" ");
    Ok(if names.is_empty() && !report.contains("SUCCESS") { report } else { names })
}
