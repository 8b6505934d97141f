//! The output of `status`, as text and as JSON. Unknown values are `None`.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    net::SocketAddr,
    time::SystemTime,
};

use id_client::{
    AskError, Route, Whoami,
    id_proto::{
        IntroducersReport, SignedAnnouncement, StatusReport, iroh_base::PublicKey, tag_list,
    },
};
use id_discovery::{Standing, StandingState};
use id_render::{
    Tool, json,
    model::{FORMAT_VERSION, NetworkInfo, addr_text, generated_at, thousandths},
    sanitize, text,
};
use id_settings::named_like_settings;
use serde::Serialize;

use crate::output::{TOOL, introducers::Introducers};

/// A node's responses.
#[derive(Debug)]
pub(crate) struct Answers {
    pub(crate) node_id: PublicKey,
    pub(crate) route: Route,
    pub(crate) whoami: Whoami,
    /// A node may identify itself but refuse this request.
    pub(crate) status: Result<StatusReport, AskError>,
    /// `None` if not requested.
    pub(crate) introducers: Option<Result<IntroducersReport, AskError>>,
    /// The peers' names by id, if requested.
    pub(crate) names: BTreeMap<String, String>,
}

/// The JSON document.
#[derive(Debug, Serialize)]
pub(crate) struct StatusDocument {
    format_version: &'static str,
    generated_at: String,
    tool: Tool,
    node_id: String,
    path: &'static str,
    rtt_ms: f64,
    protocol_versions: Vec<u16>,
    /// The node's description; `None` if we aren't a member of its private network.
    about: Option<About>,
    /// The node's status; `None` if the request failed.
    status: Option<Status>,
    /// The error of the status request.
    error: Option<&'static str>,
    error_message: Option<String>,
    /// The peers' names by id.
    #[serde(skip)]
    names: BTreeMap<String, String>,
    /// The address of the HTTP server, if the node is this machine's.
    #[serde(skip)]
    http: Option<SocketAddr>,
}

#[derive(Debug, Serialize)]
struct About {
    name: Option<String>,
    agent: String,
    network_tag: String,
    features: Vec<String>,
    blob_count: u64,
    timestamp_secs: u64,
    addrs: Vec<String>,
    tags: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
struct Status {
    /// `None` if the node reports none that this release knows.
    #[serde(serialize_with = "standing_json")]
    standing: Option<Standing>,
    uptime_secs: u64,
    /// The number of peers in the table, excluding the node itself.
    table_size: u64,
    isolated: bool,
    /// `None` if this user may not know them.
    neighbours: Option<Vec<String>>,
    #[serde(skip)]
    n_neighbours: usize,
    /// The introducers of those peers; `None` if not reported.
    introducers: Option<Introducers>,
    /// The latest status of each discovery channel.
    channels: BTreeMap<String, String>,
    /// The counters since the start.
    counters: BTreeMap<String, u64>,
}

fn standing_json<S: serde::Serializer>(
    standing: &Option<Standing>,
    to: S,
) -> Result<S::Ok, S::Error> {
    let fields = |it: &Standing| serde_json::json!({ "state": it.state.as_str(), "cause": it.cause, "advice": it.advice });
    standing.as_ref().map(fields).serialize(to)
}

impl StatusDocument {
    pub(crate) fn new(answers: &Answers, now: SystemTime) -> Self {
        let about = answers.whoami.about.as_ref();
        let error = answers.status.as_ref().err();
        Self {
            format_version: FORMAT_VERSION,
            generated_at: generated_at(now),
            tool: TOOL,
            node_id: answers.node_id.to_string(),
            path: answers.route.path.as_str(),
            rtt_ms: thousandths(answers.route.rtt.as_secs_f64() * 1e3),
            protocol_versions: answers.whoami.protocol_versions.clone(),
            about: about.map(About::new),
            status: answers.status.as_ref().ok().map(|report| {
                let introducers = answers.introducers.as_ref().and_then(|it| it.as_ref().ok());
                Status::new(report, introducers)
            }),
            error: error.map(|error| error.kind.as_str()),
            error_message: error.map(|error| error.message.clone()),
            names: answers.names.clone(),
            http: None,
        }
    }

    /// Adapts the document to a guest's report, which has the number of neighbours in place of their
    /// ids. Its counter `joining` only serves the verdict on a list.
    pub(crate) fn for_guest(mut self) -> Self {
        if let Some(status) = &mut self.status {
            status.neighbours = None;
            status.n_neighbours = status.counters.remove("neighbours").unwrap_or(0) as usize;
            status.counters.remove("joining");
        }
        self
    }

    /// Adds the address of the node's page to the text.
    pub(crate) fn with_page(self, http: Option<SocketAddr>) -> Self {
        Self { http, ..self }
    }

    fn page(&self) -> Option<(&'static str, String)> {
        self.http.map(|addr| ("page", format!("http://{addr}/peers")))
    }

    pub(crate) fn render_json(&self, out: &mut impl Write) -> io::Result<()> {
        json::pretty(self, out)
    }

    /// Writes identity, network, peer counts and problems in a few lines.
    pub(crate) fn render_summary(
        &self,
        network: &NetworkInfo,
        out: &mut impl Write,
    ) -> io::Result<()> {
        let (Some(about), Some(status)) = (&self.about, &self.status) else {
            return self.render_text(out);
        };
        let network = about.network(network, text::short_id(&about.network_tag));
        let mut lines = vec![
            ("node id", self.node_id.clone()),
            ("name", text::string(about.name.as_deref())),
            ("network", network),
            ("uptime", text::short_duration(status.uptime_secs)),
            ("peers", status.reach()),
        ];
        lines.extend(self.page());
        lines.extend(status.hubs());
        lines.extend(status.problems());
        lines.extend(about.problems());
        print(lines, out)
    }

    /// Like [`Self::render_text`], but adds names to the network and the neighbours.
    pub(crate) fn render_all(&self, network: &NetworkInfo, out: &mut impl Write) -> io::Result<()> {
        let mut lines = self.lines();
        for (key, value) in &mut lines {
            match (*key, &self.about, &self.status) {
                ("network", Some(about), _) => *value = about.network(network, &about.network_tag),
                ("neighbours", _, Some(status)) => *value = status.named_neighbours(&self.names),
                _ => {}
            }
        }
        print(lines, out)
    }

    /// Writes all fields as `key: value` lines.
    pub(crate) fn render_text(&self, out: &mut impl Write) -> io::Result<()> {
        print(self.lines(), out)
    }

    fn lines(&self) -> Vec<(&'static str, String)> {
        let versions: Vec<_> = self.protocol_versions.iter().map(u16::to_string).collect();
        let mut lines = vec![
            ("node id", self.node_id.clone()),
            ("path", format!("{}, RTT {}", self.path, text::millis(Some(self.rtt_ms)))),
            ("protocol", versions.join(", ")),
        ];
        lines.extend(self.about.iter().flat_map(About::lines));
        lines.extend(self.page());
        lines.extend(self.status.iter().flat_map(Status::lines));
        lines
    }
}

fn print(lines: Vec<(&str, String)>, out: &mut impl Write) -> io::Result<()> {
    for (key, value) in lines {
        writeln!(out, "{key}: {}", sanitize::text(&value))?;
    }
    out.flush()
}

impl About {
    fn new(about: &id_client::id_proto::About<SignedAnnouncement>) -> Self {
        Self {
            name: about.announcement.name.clone(),
            agent: about.agent.clone(),
            network_tag: about.network_tag.to_string(),
            features: about.features.clone(),
            blob_count: about.announcement.blob_count,
            timestamp_secs: about.announcement.timestamp_secs,
            addrs: about.announcement.addrs.iter().map(addr_text).collect(),
            tags: tags(&about.announcement),
        }
    }

    fn lines(&self) -> Vec<(&'static str, String)> {
        let tags: Vec<_> =
            self.tags.iter().map(|(key, value)| tag_list::item(key, value)).collect();
        vec![
            ("name", text::string(self.name.as_deref())),
            ("agent", self.agent.clone()),
            ("network", self.network_tag.clone()),
            ("features", listed(&self.features)),
            ("blobs", self.blob_count.to_string()),
            ("announced", text::moment(Some(self.timestamp_secs))),
            ("addresses", listed(&self.addrs)),
            ("tags", listed(&tags)),
        ]
    }
}

impl About {
    /// Describes the network by topic, privacy and `tag`, which tells two secrets apart.
    fn network(&self, network: &NetworkInfo, tag: &str) -> String {
        let kind = if network.private { "private" } else { "public" };
        match network.tag == self.network_tag {
            true => format!("{}, {kind}, {tag}", network.topic),
            false => format!("another one, {tag}"),
        }
    }

    /// Warns of tags that look like misplaced settings.
    fn problems(&self) -> Option<(&'static str, String)> {
        let misplaced = named_like_settings(self.tags.keys().map(String::as_str));
        (!misplaced.is_empty()).then(|| {
            let keys = misplaced.join(", ");
            (
                "tags",
                format!("{keys}: named like settings, but have no effect as tags; move settings above [tag]"),
            )
        })
    }
}

fn tags(announcement: &SignedAnnouncement) -> BTreeMap<String, String> {
    let tags = announcement.tags().into_iter();
    tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

impl Status {
    fn new(report: &StatusReport, introducers: Option<&IntroducersReport>) -> Self {
        let mut channels = report.channels.clone();
        Self {
            standing: Standing::take_from(&mut channels),
            uptime_secs: report.uptime_secs,
            table_size: report.table_size,
            isolated: report.isolated,
            neighbours: Some(report.neighbours.iter().map(PublicKey::to_string).collect()),
            n_neighbours: report.neighbours.len(),
            introducers: introducers.map(Introducers::new),
            channels: channels.into_iter().collect(),
            counters: report.counters.iter().cloned().collect(),
        }
    }

    /// Counts the peers as `peers` does, including the node itself. An isolated node reaches no
    /// others.
    fn reach(&self) -> String {
        let n_up = 1 + self.counters.get("reachable").map_or(self.table_size, |n| *n);
        let n_neighbours = self.n_neighbours;
        let gone = match self.counters.get("gone") {
            None | Some(0) => String::new(),
            Some(n) => format!(", {n} gone"),
        };
        let plural = if n_neighbours == 1 { "" } else { "s" };
        format!("{n_up} up{gone}; {n_neighbours} neighbour{plural}")
    }

    fn named_neighbours(&self, names: &BTreeMap<String, String>) -> String {
        let Some(ids) = &self.neighbours else { return self.n_neighbours.to_string() };
        let named = ids.iter().map(|id| match names.get(id) {
            Some(name) => format!("{name} ({})", text::short_id(id)),
            None => text::short_id(id).to_owned(),
        });
        listed(&named.collect::<Vec<_>>())
    }

    fn standing_line(&self) -> Option<(&'static str, String)> {
        Some(("standing", self.standing.as_ref()?.to_string()))
    }

    /// Returns the hubs, unless the network has none, the peers behind them, and the node's own relay.
    fn hubs(&self) -> Vec<(&'static str, String)> {
        let line = |name| Some((name, self.channels.get(name).filter(|it| *it != "none")?.clone()));
        [id_discovery::daemon::HUBS_CHANNEL, "relayed", "relaying"]
            .into_iter()
            .filter_map(line)
            .collect()
    }

    /// Returns the problems that need the operator's attention.
    fn problems(&self) -> Vec<(&'static str, String)> {
        let identity = self.channels.get("identity").map(|what| ("identity", what.clone()));
        let network = self.channels.get("network").map(|what| ("network", what.clone()));
        let reload = self.channels.get("access").filter(|what| what.contains("a reload failed"));
        let reload = reload.map(|what| ("settings", what.clone()));
        let blobs = self.channels.get("blobs").map(|what| ("blobs", what.clone()));
        self.standing_line()
            .into_iter()
            .chain(identity)
            .chain(network)
            .chain(reload)
            .chain(blobs)
            .collect()
    }

    fn lines(&self) -> Vec<(&'static str, String)> {
        let is_alone = self.standing.as_ref().is_some_and(|it| it.state == StandingState::Alone);
        let isolated = if self.isolated && !is_alone { "; isolated" } else { "" };
        let mut lines = vec![
            ("uptime", text::short_duration(self.uptime_secs)),
            ("peers", format!("{}{isolated}", self.table_size)),
            ("neighbours", self.named_neighbours(&BTreeMap::new())),
        ];
        lines.extend(self.standing_line());
        lines.extend(
            self.introducers
                .as_ref()
                .map_or_else(|| vec![("introducers", text::string(None))], Introducers::lines),
        );
        lines.extend(
            self.channels.iter().map(|(name, what)| ("channel", format!("{name}: {what}"))),
        );
        lines.extend(self.counters.iter().map(|(name, n)| ("counter", format!("{name} {n}"))));
        lines
    }
}

fn listed(items: &[String]) -> String {
    if items.is_empty() { text::string(None) } else { items.join(", ") }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use id_client::{
        FailKind, PathKind,
        id_proto::{self, iroh_base::SecretKey},
    };

    use super::*;
    use crate::output::samples;

    const NOW: Duration = Duration::from_secs(1_763_632_804);

    fn document(status: Result<StatusReport, AskError>, is_member: bool) -> StatusDocument {
        StatusDocument::new(&answers(status, is_member), UNIX_EPOCH + NOW)
    }

    fn answers(status: Result<StatusReport, AskError>, is_member: bool) -> Answers {
        let announcement = samples::announcement(1, Some("oak\x1b[31m"));
        let about = is_member.then(|| id_proto::About {
            node_id: announcement.node_id,
            agent: announcement.agent.clone(),
            network_tag: announcement.network_tag,
            features: vec!["gossip".to_owned(), "dht".to_owned()],
            table_size: 2,
            announcement,
        });
        Answers {
            node_id: SecretKey::from_bytes(&[1; 32]).public(),
            route: Route { path: PathKind::Direct, rtt: Duration::from_micros(412) },
            whoami: Whoami { protocol_versions: vec![1, 2], about },
            introducers: status.is_ok().then(introducers),
            names: BTreeMap::from([(
                SecretKey::from_bytes(&[2; 32]).public().to_string(),
                "elm".to_owned(),
            )]),
            status,
        }
    }

    fn report() -> StatusReport {
        StatusReport {
            uptime_secs: 3_725,
            table_size: 2,
            neighbours: vec![SecretKey::from_bytes(&[2; 32]).public()],
            isolated: false,
            channels: vec![("dht".to_owned(), "found\n2".to_owned())],
            counters: vec![("believed".to_owned(), 7)],
        }
    }

    fn introducers() -> Result<IntroducersReport, AskError> {
        let introducer = |seed, n_entries| id_proto::Introducer {
            node_id: SecretKey::from_bytes(&[seed; 32]).public(),
            is_neighbour: seed == 2,
            n_entries,
            n_unverified: 41,
            quota: 4096,
            room: 4055,
            squeeze: 64,
            dials: 16,
        };
        Ok(IntroducersReport {
            table_size: 341,
            n_introducers: 3,
            introducers: vec![introducer(2, 300), introducer(3, 40)],
        })
    }

    fn text_of(document: &StatusDocument) -> String {
        let mut out = Vec::new();
        document.render_text(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn text_is_complete_and_sanitized() {
        let shown = text_of(&document(Ok(report()), true));
        snapbox::assert_data_eq!(
            shown,
            snapbox::str![[r#"
node id: 8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c
path: direct, RTT 0.4 ms
protocol: 1, 2
name: oak�[31m
agent: id-node/0.1.0
network: ea9de46506b721073c821d427a4b25e3
features: gossip, dht
blobs: 7
announced: 2025-11-20T10:00:00Z
addresses: https://relay.example/, 192.0.2.1:4433
tags: -
uptime: 1h02m
peers: 2
neighbours: 8139770ea8
introducer: 8139770ea8 (neighbour) brought 300 peers (88.0 % of the table), 41 of them unverified (quota 4096); may bring 4055 more, 64 into a full table; 16 dials may fail
introducer: ed4928c628 brought 40 peers (11.7 % of the table), 41 of them unverified (quota 4096); may bring 4055 more, 64 into a full table; 16 dials may fail
introducers: 1 more, with fewer peers
channel: dht: found�2
counter: believed 7

"#]]
        );
    }

    #[test]
    fn verbose_text_adds_names() {
        let mut out = Vec::new();
        document(Ok(report()), true)
            .render_all(&(&id_client::Network::public()).into(), &mut out)
            .unwrap();
        let shown = String::from_utf8(out).unwrap();
        assert!(shown.contains("\nneighbours: elm (8139770ea8)\n"), "{shown}");
        assert!(shown.contains("\nnetwork: id-peer-discovery-v1, public, ea9de465"), "{shown}");
    }

    #[test]
    fn summary_shows_counts_and_problems() {
        let summary = |report| {
            let mut out = Vec::new();
            document(Ok(report), true)
                .render_summary(&(&id_client::Network::public()).into(), &mut out)
                .unwrap();
            String::from_utf8(out).unwrap()
        };
        let well = StatusReport { counters: vec![("reachable".to_owned(), 2)], ..report() };
        snapbox::assert_data_eq!(
            summary(well),
            snapbox::str![[r#"
node id: 8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c
name: oak�[31m
network: id-peer-discovery-v1, public, ea9de46506
uptime: 1h02m
peers: 3 up; 1 neighbour

"#]]
        );
        let channels = vec![("identity".to_owned(), "another node has this one's key".to_owned())];
        let sick = summary(StatusReport { channels, ..report() });
        assert!(sick.contains("\nidentity: "), "{sick}");
    }

    #[test]
    fn introducers_have_their_own_field() {
        let json = serde_json::to_value(document(Ok(report()), true)).unwrap();
        let introducers = &json["status"]["introducers"];
        assert_eq!(introducers["count"], 3);
        assert_eq!(introducers["largest"][0]["share_percent"], 88.0);
        assert_eq!(introducers["largest"][0]["neighbour"], true);
        assert_eq!(introducers["largest"][1]["entries"], 40);
        assert_eq!(json["status"]["channels"].as_object().unwrap().len(), 1);
    }

    #[test]
    fn introducers_are_optional() {
        let mut answers = answers(Ok(report()), true);
        answers.introducers = Some(Err(AskError::new(FailKind::Unsupported, "request 3")));
        let document = StatusDocument::new(&answers, UNIX_EPOCH + NOW);
        assert!(text_of(&document).contains("\nintroducers: -\n"));
        let json = serde_json::to_value(&document).unwrap();
        assert_eq!(json["status"]["introducers"], serde_json::Value::Null);
        assert_eq!(json["status"]["table_size"], 2);
    }

    #[test]
    fn non_member_sees_only_identity() {
        let refused = AskError::new(FailKind::NotMember, "this network is private");
        let document = document(Err(refused), false);
        assert_eq!(text_of(&document).lines().count(), 3);
        let json = serde_json::to_value(&document).unwrap();
        assert_eq!(json["about"], serde_json::Value::Null);
        assert_eq!(json["status"], serde_json::Value::Null);
        assert_eq!(json["error"], "not_member");
    }
}
