//! The output of `watch`: one line per change.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Stdout, Write, stdout},
    time::SystemTime,
};

use id_client::{
    Peer,
    id_proto::services::{Offer, is_offer_tag},
};
use serde::Serialize;

use id_render::{
    Row,
    events::EventLine,
    how_gone, json,
    model::{Counts, Crawl, Header, generated_at},
    sanitize,
    text::short_id,
};

use crate::{
    changes::{Change, News, ServiceHealth},
    output::diff::{Ends, change, ends, named},
};

/// Prints to stdout, and flushes after each round.
#[derive(Debug)]
pub(crate) enum Printer<W = Stdout> {
    Text(W),
    Json(W),
}

/// The summary of a round.
#[derive(Debug, Serialize)]
pub(crate) struct Round<'a> {
    #[serde(rename = "round")]
    pub(crate) number: u64,
    /// Whether any node responded, or had a cached response.
    pub(crate) reached: bool,
    /// The number of peers queried.
    pub(crate) asked: usize,
    /// The number of peers whose cached response was used.
    pub(crate) recalled: usize,
    pub(crate) crawl: &'a Crawl,
    pub(crate) summary: Counts,
}

/// One line.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Line<'a> {
    Version(&'a Header),
    Peer(&'a Row),
    Came {
        at: &'a str,
        #[serde(flatten)]
        peer: &'a Row,
    },
    Went {
        at: &'a str,
        node_id: &'a str,
        name: Option<&'a str>,
        error: Option<&'a str>,
        state: Option<&'static str>,
    },
    Changed {
        at: &'a str,
        node_id: &'a str,
        name: Option<&'a str>,
        status: &'a str,
        changes: BTreeMap<&'static str, Ends>,
    },
    Service {
        at: &'a str,
        #[serde(flatten)]
        service: &'a ServiceHealth,
    },
    Round {
        at: &'a str,
        #[serde(flatten)]
        round: &'a Round<'a>,
    },
}

impl Printer {
    /// Prints the JSON header, if any.
    pub(crate) fn start(json: bool, header: &Header) -> io::Result<Self> {
        Self::start_on(stdout(), json, header)
    }
}

impl<W: Write> Printer<W> {
    fn start_on(mut out: W, json: bool, header: &Header) -> io::Result<Self> {
        if !json {
            return Ok(Self::Text(out));
        }
        json::line(&Line::Version(header), &mut out)?;
        out.flush()?;
        Ok(Self::Json(out))
    }

    /// Prints the changes of a round.
    pub(crate) fn round(
        &mut self,
        news: &[News],
        absence: &[Peer],
        round: &Round<'_>,
        now: SystemTime,
    ) -> io::Result<()> {
        self.news(news, absence, now)?;
        let Self::Json(out) = self else { return Ok(()) };
        json::line(&Line::Round { at: &generated_at(now), round }, out)?;
        out.flush()
    }

    /// Prints changes.
    pub(crate) fn news(
        &mut self,
        news: &[News],
        absence: &[Peer],
        now: SystemTime,
    ) -> io::Result<()> {
        let at = generated_at(now);
        match self {
            Self::Text(out) => {
                news.iter().try_for_each(|news| text(news, absence, &at, out))?;
                out.flush()
            }
            Self::Json(out) => {
                news.iter().try_for_each(|news| json::line(&line(news, absence, &at), out))?;
                out.flush()
            }
        }
    }
}

/// Prints a node's event as a line of text.
pub(crate) fn print_event(event: &EventLine, out: &mut impl Write) -> io::Result<()> {
    let sign = match event.event {
        "up" | "back" => '+',
        "left" | "lost" => '-',
        _ => '~',
    };
    let peer = event.peer.as_ref();
    let service = peer.and_then(|it| it.service.as_ref().zip(it.health));
    let kind = match (service, peer.map(|it| it.state)) {
        (Some((service, health)), _) => &format!("service {service}: {health}"),
        (_, Some("revoked")) => "revoked",
        (_, Some("out_of_reach")) => "lost (out of reach)",
        _ => event.event,
    };
    let id = peer.map_or("-", |it| short_id(&it.node_id));
    let name = peer.and_then(|it| it.name.as_deref()).unwrap_or("-");
    writeln!(out, "{}", sanitize::text(&format!("{} {sign} {id}  {name}  {kind}", event.at)))?;
    out.flush()
}

/// Prints a change. Peers of the first round aren't printed.
fn text(news: &News, absence: &[Peer], at: &str, out: &mut impl Write) -> io::Result<()> {
    match news {
        News::Known(_) => Ok(()),
        News::Came(peer) => match peer.error.as_deref() {
            Some(error) => writeln!(out, "{at} + {}  {error}", named(peer)),
            None => writeln!(out, "{at} + {}", named(peer)),
        },
        News::Went { peer, error } => {
            let how = how_gone(absence, &peer.node_id).map(|state| state.replace('_', " "));
            let why = how.as_deref().or(error.as_deref()).unwrap_or("nobody names it");
            writeln!(out, "{at} - {}  {why}", named(peer))
        }
        News::Changed { peer, changes } => {
            let describe =
                |it: &Change| if it.field == "tags" { tags(it) } else { vec![change(it)] };
            match changes.iter().flat_map(describe).collect::<Vec<_>>() {
                changes if changes.is_empty() => Ok(()),
                changes => writeln!(out, "{at} ~ {}  {}", named(peer), changes.join(", ")),
            }
        }
        News::Service(ServiceHealth { node_id, name, service, health }) => {
            let (id, name) = (short_id(node_id), name.as_deref().unwrap_or("-"));
            let line = format!("{at} ~ {id}  {name}  service {service}: {health}");
            writeln!(out, "{}", sanitize::text(&line))
        }
    }
}

/// Describes each changed tag. Omits the tags of services, whose changes get their own lines,
/// except for a changed port.
fn tags(Change { from, to, .. }: &Change) -> Vec<String> {
    let [from, to] = [from, to].map(|tags| {
        let tags = tags.as_object().into_iter().flatten();
        tags.filter_map(|(key, value)| Some((&**key, value.as_str()?))).collect::<BTreeMap<_, _>>()
    });
    let offers = [&from, &to].map(|tags| Offer::all(&Vec::from_iter(tags.clone()))).concat();
    let keys: BTreeSet<_> = from.keys().chain(to.keys()).collect();
    let describe = |key: &&str| {
        let ends = (from.get(key), to.get(key));
        let is_new_port = key.ends_with(".port") && ends.0.and(ends.1).is_some();
        (ends.0 != ends.1 && (is_new_port || !is_offer_tag(key, &offers))).then(|| {
            let text =
                format!("tag {key}: {} -> {}", ends.0.unwrap_or(&"-"), ends.1.unwrap_or(&"-"));
            sanitize::text(&text).into_owned()
        })
    };
    keys.into_iter().filter_map(describe).collect()
}

fn line<'a>(news: &'a News, absence: &[Peer], at: &'a str) -> Line<'a> {
    match news {
        News::Known(peer) => Line::Peer(peer),
        News::Came(peer) => Line::Came { at, peer },
        News::Service(service) => Line::Service { at, service },
        News::Went { peer, error } => {
            let state = how_gone(absence, &peer.node_id);
            let (node_id, name) = (&peer.node_id, peer.name.as_deref());
            Line::Went { at, node_id, name, error: error.as_deref(), state }
        }
        News::Changed { peer, changes } => Line::Changed {
            at,
            node_id: &peer.node_id,
            name: peer.name.as_deref(),
            status: peer.status.as_str(),
            changes: ends(changes),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use serde_json::{Value, json};

    use super::*;
    use crate::output::samples;
    use id_render::Document;

    /// Returns every kind of change, for the peers of a sample.
    fn news(document: &Document) -> Vec<News> {
        let peer = |i: usize| document.peers[i].clone();
        let change = Change { field: "name", from: json!("ash"), to: json!("o\u{202e}ak\n") };
        vec![
            News::Known(Box::new(document.peers[0].clone())),
            News::Went { peer: peer(0), error: Some("timeout".into()) },
            News::Went { peer: peer(1), error: None },
            News::Came(Box::new(document.peers[0].clone())),
            News::Changed { peer: peer(1), changes: vec![change] },
        ]
    }

    fn printed(json: bool) -> String {
        let document = samples::partial();
        let round = Round {
            number: 2,
            reached: true,
            asked: 3,
            recalled: 1,
            crawl: &document.crawl,
            summary: document.counts(),
        };
        let mut out = Vec::new();
        let now = UNIX_EPOCH + Duration::from_secs(1_763_632_800);
        let mut printer = Printer::start_on(&mut out, json, &document.header).unwrap();
        printer.round(&news(&document), &[], &round, now).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn text_has_one_sanitized_line_per_change() {
        let at = "2025-11-20T10:00:00Z";
        let (first, second) = ("8139770ea8  birch", "8a88e3dd74  ash");
        let expected = [
            format!("{at} - {first}  timeout"),
            format!("{at} - {second}  nobody names it"),
            format!("{at} + {first}"),
            format!("{at} ~ {second}  name: ash -> o\u{fffd}ak\u{fffd}"),
        ];
        assert_eq!(printed(false).lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn json_has_version_changes_and_round() {
        let printed = printed(true);
        assert!(!printed.contains('\u{202e}'));
        let lines: Vec<Value> =
            printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let types: Vec<_> = lines.iter().map(|line| line["type"].as_str().unwrap()).collect();
        assert_eq!(types, ["version", "peer", "went", "went", "came", "changed", "round"]);
        assert_eq!(lines[0]["format_version"], "1.9");
        let id = lines[1]["node_id"].clone();
        let at = "2025-11-20T10:00:00Z";
        let went = json!({
            "type": "went", "at": at, "node_id": id, "name": "birch", "error": "timeout", "state": null,
        });
        assert_eq!(lines[2], went);
        assert_eq!(lines[3]["error"], Value::Null);
        assert_eq!((&lines[4]["at"], &lines[4]["addrs"]), (&at.into(), &lines[1]["addrs"]));
        let changes = json!({"name": {"from": "ash", "to": "o\u{202e}ak\n"}});
        assert_eq!((&lines[5]["changes"], &lines[5]["status"]), (&changes, &"answered".into()));
        let round = &lines[6];
        assert_eq!(
            (&round["round"], &round["asked"], &round["recalled"]),
            (&2.into(), &3.into(), &1.into())
        );
        assert_eq!((&round["reached"], &round["summary"]["known"]), (&true.into(), &4.into()));
    }

    #[test]
    fn every_type_of_line_is_documented() {
        const MANUAL: &str = include_str!("../../docs/reference/json.md");
        for kind in ["version", "peer", "came", "went", "changed", "service", "round"] {
            assert!(MANUAL.contains(&format!("\n| `{kind}` | ")), "{kind}");
        }
    }

    #[test]
    fn changed_tags_are_named_without_the_health_of_services() {
        let from = json!({"role": "db", "zone": "eu", "svc.web": "up", "svc.web.port": "80"});
        let to = json!({"role": "db", "rack": "a", "svc.web": "failing", "svc.web.port": "81"});
        assert_eq!(
            tags(&Change { field: "tags", from, to }),
            ["tag rack: - -> a", "tag svc.web.port: 80 -> 81", "tag zone: eu -> -"]
        );
    }
}
