use id_render::{Row, samples};

use super::*;

mod finding;

const OWN_ID: &str = "unlisted";

fn context(document: &Document) -> Context<'_> {
    // A document without states gets the sample's tags.
    let mut document = document.clone();
    if document.gone.is_none() {
        document = samples::detailed(document);
        document.gone = None;
        document.peers.iter_mut().for_each(|it| it.state = None);
    }
    Context {
        document: Box::leak(Box::new(document)),
        services: Box::leak(Box::default()),
        members: None,
        expectation: Expectation::Secret,
        is_dht_silent: false,
        standing: standing("member"),
        is_cut_off: false,
        hub_advice: None,
        own: OWN_ID,
        query: parse(""),
        version: "1",
    }
}

fn standing(state: &str) -> &'static Standing {
    let channels = [("standing", state), ("standing_cause", "<a cause>")];
    let mut channels = channels.map(|(name, text)| (name.to_owned(), text.to_owned())).to_vec();
    Box::leak(Box::new(Standing::take_from(&mut channels).unwrap()))
}

/// Returns the text of the first line.
fn health(html: &str) -> String {
    let line = html.split_once(" id=\"health\"").unwrap().1.split_once("</div>").unwrap().0;
    line.split('<').filter_map(|it| Some(it.split_once('>')?.1)).collect()
}

/// Parses a query string.
fn parse(query: &str) -> &'static Query {
    Box::leak(Box::new(Query::read(query)))
}

/// Returns a document of peers numbered from 1, each with its number as the blob count.
fn crowd(n_peers: usize) -> Document {
    let mut document = samples::complete();
    let peer = document.peers[0].clone();
    let numbered = |n: usize| Row {
        node_id: format!("{n:064x}"),
        blob_count: Some(n as u64),
        name: None,
        ..peer.clone()
    };
    document.peers = (1..=n_peers).map(numbered).collect();
    document
}

fn count(html: &str, what: &str) -> usize {
    html.matches(what).count()
}

#[test]
fn every_peer_has_a_row() {
    for (what, document) in samples::all() {
        let html = full(&context(&document)).into_string();
        assert_eq!(count(&html, "scope=\"row\""), document.peers.len(), "{what}");
        for peer in &document.peers {
            let (id, rest) = peer.node_id.split_at(10);
            assert!(html.contains(&format!("<code>{id}<span>{rest}</span></code>")), "{what}");
        }
    }
}

#[test]
fn gone_table_comes_first_with_details() {
    let document = samples::detailed(samples::complete());
    let html = full(&context(&document)).into_string();
    assert!(html.contains(">3 up, 1 gone<"), "{html}");
    assert_eq!(health(&html), "1 machine missing: cellar\u{fffd} (lost). ");
    let gone = &html[html.find("<table id=\"gone\"").unwrap()..];
    let gone = &gone[..gone.find("<table id=\"present\"").unwrap()];
    for known in ["cellar\u{fffd}", "192.0.2.9", "lost", "1h00m", "0.1.0"] {
        assert!(gone.contains(known), "{known} in {gone}");
    }
}

#[test]
fn gone_table_is_truncated_by_default() {
    let mut document = samples::detailed(samples::complete());
    let gone = document.gone.as_mut().unwrap();
    let template = gone.remove(0);
    *gone = (0..40)
        .map(|n: u32| Row {
            node_id: samples::id(n as usize),
            name: Some(format!("gone-{n}.")),
            state: Some(Some(if n == 0 { PeerState::Left } else { PeerState::Lost })),
            gone_secs: Some(n.into()),
            ..template.clone()
        })
        .collect();
    let page = |query| {
        let context = Context { query: parse(query), ..context(&document) };
        full(&context).into_string()
    };
    let few = page("");
    assert!(few.contains("gone-1.") && few.contains("gone-10.") && few.contains("all 40"), "{few}");
    assert!(!few.contains("gone-0.") && !few.contains("gone-11."), "{few}");
    let all = page("gone=all");
    assert!((0..40).all(|n| all.contains(&format!("gone-{n}."))), "{all}");
}

#[test]
fn search_covers_all_pages() {
    let document = crowd(MAX_ROWS + 100);
    let id = &document.peers[MAX_ROWS + 50].node_id;
    let page =
        |query: &str| full(&Context { query: parse(query), ..context(&document) }).into_string();
    let html = page(&format!("q={id}&page=1"));
    assert!(html.contains("found 1 of 10100") && html.contains(&id[10..]), "{html}");
    assert_eq!(count(&html, "scope=\"row\""), 1);
    let empty = page("q=lighthouse");
    assert!(empty.contains("found 0 of 10100") && empty.contains("No peers match"), "{empty}");
    assert!(!empty.contains("<tbody"), "{empty}");
}

#[test]
fn search_is_escaped_and_kept_in_links() {
    let document = samples::complete();
    let query = "q=%22%3E%3Cscript%3Ealert(1)%3C/script%3E&sort=rtt";
    let html = full(&Context { query: parse(query), ..context(&document) }).into_string();
    assert!(!html.contains("<script>"), "{html}");
    assert!(html.contains("value=\"&quot;&gt;&lt;script&gt;alert(1)&lt;/script&gt;\""), "{html}");
    let html = full(&Context { query: parse("q=oak+up&sort=rtt"), ..context(&document) });
    let html = html.into_string();
    assert!(html.contains("href=\"/peers?q=oak+up&amp;sort=node\""), "{html}");
    assert!(html.contains("name=\"sort\" value=\"rtt\""), "the next search is sorted: {html}");
}

#[test]
fn page_complies_with_its_policy() {
    for (what, document) in samples::all() {
        let html = full(&context(&document)).into_string();
        assert!(!html.contains(" style=") && !html.contains("<style"), "{what}");
        assert!(!html.contains(" on") || !html.contains("=\"alert"), "{what}");
        assert_eq!(count(&html, "<script"), count(&html, "<script src=\"/assets/"), "{what}");
        assert!(!html.contains("http://") && !html.contains("https://"), "{what}");
    }
}

#[test]
fn first_line_names_a_standing_that_is_not_well() {
    let document = crowd(2);
    for state in id_discovery::StandingState::ALL {
        let cx = Context { standing: standing(state.as_str()), ..context(&document) };
        let html = full(&cx).into_string();
        let expected = match state.as_str() {
            "member" | "alone" => "All is well: 2 machines up.".to_owned(),
            state => format!("This node is {state}: &lt;a cause&gt;. "),
        };
        assert_eq!((health(&html), html.contains("<title>✕")), (expected, state.is_fault()));
    }
}

#[test]
fn all_is_not_well_without_a_working_hub() {
    let document = crowd(2);
    let cx = Context { hub_advice: Some("open the port of <hub>"), ..context(&document) };
    let html = full(&cx).into_string();
    assert_eq!(health(&html), "No hub relays for this node: open the port of &lt;hub&gt;. ");
    assert!(html.contains("<title>✕"));
}

#[test]
fn services_are_counted_with_those_of_missing_hosts() {
    let mut document = samples::detailed(crowd(1));
    document.header.network.private = true;
    let gone = document.gone.as_mut().unwrap();
    gone[0].tags = Some(Some(samples::tags(&[("svc.web", "up"), ("svc.web.port", "80")])));
    gone.push(Row {
        node_id: samples::id(7),
        state: Some(Some(PeerState::Left)),
        ..gone[0].clone()
    });
    let services = &Services::of(&document);
    let page = |query| {
        let cx = Context { services, query: parse(query), ..context(&document) };
        full(&cx).into_string()
    };
    assert!(health(&page("")).ends_with("(lost). 1 service down: ○ web 0/1 up. "));
    assert!(!page("").contains("svc."));
    let html = page("view=services");
    let host = &document.gone()[0].node_id;
    let command = format!(">id-cli forward 10080 web --on <span class=\"id\">{host}<");
    assert!(html.contains(">0 of 1<") && html.contains(&command), "{html}");
    assert!(page("view=services&q=redis").contains("No services match"));
}

#[test]
fn hostile_names_are_escaped() {
    let mut document = samples::complete();
    document.peers[0].name = Some("<script>\u{1b}[31m\u{202e}\"'&</script>".to_owned());
    let html = full(&context(&document)).into_string();
    let cell = "<bdi>&lt;script&gt;\u{fffd}[31m\u{fffd}&quot;'&amp;&lt;/script&gt;</bdi>";
    assert!(html.contains(cell), "{html}");
}

#[test]
fn unnamed_peer_shows_short_id() {
    let mut document = samples::complete();
    document.peers[1].name = Some(" \u{3000}".to_owned());
    let html = full(&context(&document)).into_string();
    for peer in document
        .peers
        .iter()
        .filter(|peer| peer.name.as_deref().is_none_or(|name| name.trim().is_empty()))
    {
        assert!(html.contains(&format!("<bdi>{}</bdi></a></th>", &peer.node_id[..10])), "{html}");
    }
}

#[test]
fn duplicate_names_are_marked() {
    let mut document = crowd(6);
    for (peer, name) in document.peers.iter_mut().zip(["db", "DB ", "db.lan", "web"]) {
        peer.name = Some(name.to_owned());
    }
    let page = |query| full(&Context { query: parse(query), ..context(&document) }).into_string();
    let html = page("");
    assert_eq!(count(&html, "<mark>"), 2, "{html}");
    for name in ["db", "DB "] {
        assert!(html.contains(&format!("<bdi>{name}</bdi></a> <mark>duplicate</mark>")), "{html}");
    }
    let one = page(&format!("q={}", document.peers[0].node_id));
    assert_eq!((count(&one, "scope=\"row\""), count(&one, "<mark>")), (1, 1), "{one}");
}

#[test]
fn gone_peer_with_reused_name_is_marked() {
    let mut document = samples::detailed(crowd(1));
    let page = |document: &Document| full(&context(document)).into_string();
    assert_eq!(count(&page(&document), "<mark>"), 0);
    document.peers[0].name = document.gone()[0].name.clone();
    let html = page(&document);
    assert_eq!((count(&html, "<mark>"), count(&html, "<mark>name reused")), (1, 1), "{html}");
}

#[test]
fn headings_show_and_reverse_sort_order() {
    let document = samples::complete();
    let html = full(&Context { query: parse("sort=seen"), ..context(&document) }).into_string();
    assert_eq!(count(&html, "aria-sort"), 1);
    assert!(html.contains("aria-sort=\"ascending\""), "{html}");
    assert!(
        html.contains("href=\"/peers?sort=-seen\"") && html.contains("href=\"/peers?sort=tags\"")
    );
    assert!(html.contains("data-url=\"/peers?sort=seen\""), "it stays sorted: {html}");
}

#[test]
fn pagination_lists_each_peer_once() {
    let document = crowd(MAX_ROWS * 2 + 1);
    let page = |page: usize| {
        let query = format!("sort=-blobs&page={page}");
        full(&Context { query: parse(&query), ..context(&document) }).into_string()
    };
    let mut n_rows = 0;
    for (number, said) in
        [(0, "1–10000 of 20001"), (1, "10001–20000 of 20001"), (2, "20001–20001 of 20001")]
    {
        let html = page(number);
        n_rows += count(&html, "scope=\"row\"");
        assert!(html.contains(said), "{number}");
        let leads =
            |page: usize| html.contains(&format!("href=\"/peers?sort=-blobs&amp;page={page}\""));
        assert_eq!((leads(1), leads(2)), (number != 1, number == 1), "{number}");
    }
    assert_eq!(n_rows, document.peers.len());
    assert!(page(usize::MAX).contains("20001–20001 of 20001"));
}

#[test]
fn single_page_has_no_pagination() {
    let html = full(&context(&crowd(MAX_ROWS))).into_string();
    assert_eq!((count(&html, "class=\"pages\""), count(&html, "scope=\"row\"")), (0, MAX_ROWS));
}

#[test]
fn own_node_is_marked_and_in_the_title() {
    let document = samples::complete();
    let own = document.peers[1].node_id.clone();
    let html = full(&Context { own: &own, ..context(&document) }).into_string();
    assert_eq!(count(&html, " class=\"own\""), 1);
    assert!(
        html.contains("<small>self<")
            && html.contains("<title>✕ 2 up, 1 not reached · oak</title>"),
        "{html}"
    );
}

#[test]
fn details_show_all_addresses_and_tags_as_text() {
    let mut document = samples::detailed(samples::complete());
    let gone = &mut document.gone.as_mut().unwrap()[0];
    gone.tags = Some(Some(samples::tags(&[("note", &format!("<script>{}", "x".repeat(500)))])));
    let gone = gone.clone();
    let cx = context(&document);
    assert!(full(&cx).into_string().contains(&format!("href=\"/peers/node/{}\"", gone.node_id)));
    let html = details::page(&cx, &gone.node_id, &[]).into_string();
    assert!(html.contains(&format!("&lt;script&gt;{}", "x".repeat(500))), "{html}");
    assert!(
        gone.addrs.unwrap().iter().all(|it| html.contains(&format!("<code>{it}</code>"))),
        "{html}"
    );
    assert!(details::page(&cx, "00", &[]).into_string().contains("no such machine"));
}

/// Returns a private network of one live peer, and a gone one in `state` that has offered `web`.
fn with_gone_host(state: &str) -> Document {
    let mut document = samples::detailed(crowd(1));
    document.header.network.private = true;
    let gone = &mut document.gone.as_mut().unwrap()[0];
    (gone.state, gone.name) = (Some(PeerState::from_name(state)), Some("attic".to_owned()));
    gone.tags = Some(Some(samples::tags(&[("svc.web", "up"), ("svc.web.port", "80")])));
    document
}

/// Returns the first line for a service whose only host has departed.
fn web_is_down(document: &Document) -> String {
    let host = &document.gone()[0].node_id;
    format!(
        "1 service down: ○ web 0/1 up. \
         If web is no longer needed, id-cli forget {host} on {OWN_ID} clears it. "
    )
}

#[test]
fn service_whose_last_host_has_left_is_down() {
    let document = with_gone_host("left");
    let services = &Services::of(&document);
    let html = full(&Context { services, ..context(&document) }).into_string();
    assert_eq!(health(&html), web_is_down(&document));
    assert!(html.split_once("id=\"gone\"").unwrap().1.contains("○</span> web"), "{html}");
    assert!(html.contains("<title>✕"), "{html}");
}

#[test]
fn member_of_unknown_state_is_shown_as_gone() {
    let document = with_gone_host("unknown");
    let html = full(&context(&document)).into_string();
    assert!(html.contains(">gone</td>") && !html.contains("absent"), "{html}");
}

#[test]
fn cut_off_node_calls_nothing_down() {
    let document = with_gone_host("out_of_reach");
    let (services, mut standing) = (&Services::of(&document), standing("isolated").clone());
    standing.advice = Some("run `id-cli doctor`".into());
    let cx = Context { services, standing: &standing, is_cut_off: true, ..context(&document) };
    let html = full(&cx).into_string();
    assert_eq!(
        health(&html),
        "This node is isolated: &lt;a cause&gt;; run id-cli doctor. 1 machine out of reach: attic. \
         1 service out of reach: ○ web 0/1 up. "
    );
    assert!(html.contains("<strong>This node is isolated:</strong>"), "{html}");
    assert!(html.contains("<code>id-cli doctor</code>") && !html.contains("status gone"), "{html}");
}

#[test]
fn intermittent_machine_and_its_services_are_not_missed() {
    for state in ["lost", "left"] {
        let mut document = with_gone_host(state);
        let tags = document.gone.as_mut().unwrap()[0].tags.as_mut().unwrap().as_mut().unwrap();
        tags.insert("intermittent".into(), "true".into());
        let services = &Services::of(&document);
        let html = full(&Context { services, ..context(&document) }).into_string();
        assert_eq!(health(&html), "All is well: 1 machine up.");
        assert!(html.contains("attic") && !html.contains("<title>✕"), "{html}");
    }
}

#[test]
fn ephemeral_member_is_missed_only_by_its_service_after_a_crash() {
    for (state, is_missed) in [("left", false), ("lost", true)] {
        let mut document = with_gone_host(state);
        document.mark_churn(|_, _, _| Some(std::time::Duration::from_secs(86_400)));
        let services = &Services::of(&document);
        let page = |query| {
            full(&Context { services, query: parse(query), ..context(&document) }).into_string()
        };
        let html = page("");
        let well = "All is well: 1 machine up.".to_owned();
        assert_eq!(health(&html), if is_missed { web_is_down(&document) } else { well });
        assert_eq!(html.contains("id=\"gone\""), is_missed, "{html}");
        assert_eq!(html.contains("all 1 that are gone"), !is_missed, "{html}");
        let all = page("gone=all");
        assert!(all.contains("attic") && !all.contains("status gone"), "{all}");
    }
}

#[test]
fn suspect_is_missing_unless_it_is_ephemeral() {
    for (churn, is_well) in [(None, false), (Some(std::time::Duration::MAX), true)] {
        let mut document = crowd(2);
        document.gone = Some(Vec::new());
        let (state, status) = (Some(Some(PeerState::Suspected)), Default::default());
        document.peers[1] = Row { state, status, churn, ..document.peers[1].clone() };
        let line = health(&full(&context(&document)).into_string());
        assert_eq!(line.starts_with("All is well"), is_well, "{line}");
    }
}

#[test]
fn gone_strangers_are_only_counted() {
    let document = samples::detailed(crowd(2));
    let cx = Context { expectation: Expectation::Public, ..context(&document) };
    let page = |query| full(&Context { query: parse(query), ..cx }).into_string();
    let html = page("");
    assert_eq!(health(&html), "All is well: 2 machines up.");
    assert!(html.contains("<title>2 up, 1 gone") && !html.contains("cellar"), "{html}");
    assert!(html.contains("gone=all") && page("gone=all").contains("cellar"), "{html}");
    assert!(page("q=cellar").contains("<table id=\"gone\""));
}

#[test]
fn silent_dht_is_named_only_by_a_lone_node() {
    let line = |n_peers, is_dht_silent| {
        health(&full(&Context { is_dht_silent, ..context(&crowd(n_peers)) }).into_string())
    };
    assert!(line(1, true).starts_with("The DHT does not respond:"), "{}", line(1, true));
    assert_eq!(line(1, false), "All is well: 1 machine up.");
    assert_eq!(line(2, true), "All is well: 2 machines up.");
}

#[test]
fn earlier_dial_keeps_no_suspect_up() {
    let mut document = samples::detailed(crowd(2));
    document.peers.iter_mut().for_each(|it| it.status = id_client::PeerStatus::Answered);
    document.peers[1].state = Some(Some(PeerState::Suspected));
    doubts::doubt_suspects(&mut document);
    assert_eq!(Vec::from_iter(document.peers.iter().map(Row::presence)), ["up", "suspected"]);
}

#[test]
fn isolated_node_shows_only_itself_as_up() {
    let mut document = samples::detailed(crowd(6));
    document.peers[0].is_own = true;
    assert!(!doubts::is_cut_off(
        &document,
        Expectation::Secret,
        id_discovery::StandingState::Joining
    ));
    doubts::doubt_all(&mut document);
    assert!(doubts::is_cut_off(
        &document,
        Expectation::Secret,
        id_discovery::StandingState::Joining
    ));
    let html = full(&context(&document)).into_string();
    assert!(html.contains(">1 up, 6 gone<"), "{html}");
    assert_eq!(count(&html, ">out of reach</td>"), 5, "{html}");
}
