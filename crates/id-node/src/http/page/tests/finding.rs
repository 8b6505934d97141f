//! What a search selects, and in which order the rows appear.

use super::*;

/// Returns a private network in which `db-2` is lost, `attic` has left, and `web` fails on `shop`.
fn office() -> Document {
    let mut document = samples::detailed(crowd(1));
    document.header.network.private = true;
    let (live, gone) = (document.peers[0].clone(), document.gone()[0].clone());
    let row = |template: &Row, n: usize, name: &str, tags: &[(&str, &str)]| Row {
        node_id: samples::id(n),
        name: Some(name.to_owned()),
        tags: Some(Some(samples::tags(tags))),
        addrs: Some(vec![format!("10.0.0.{n}:4433"), format!("[fd00::{n}]:4433")]),
        agent: Some("id-node/0.1.6+db12345".to_owned()),
        dialled: Vec::new(),
        ip: None,
        ..template.clone()
    };
    let db = [("role", "db"), ("svc.pg", "up"), ("svc.pg.port", "5432")];
    let shop = [("role", "db2"), ("svc.web", "failing"), ("svc.web.port", "80")];
    document.peers = vec![
        row(&live, 1, "db-1", &db),
        row(&live, 2, "shop", &shop),
        row(&live, 3, "vault", &[("role", "backup"), ("note", "a b,c")]),
    ];
    let left = Row { state: Some(Some(PeerState::Left)), ..gone.clone() };
    document.gone =
        Some(vec![row(&gone, 4, "db-2", &db), row(&left, 5, "attic", &[("role", "backup")])]);
    document
}

/// Returns the names of the machines that the tables link to, from the top.
fn shown(query: &str) -> String {
    let document = office();
    let services = &Services::of(&document);
    let html = full(&Context { services, query: parse(query), ..context(&document) }).into_string();
    let links = html.split_once("id=\"summary\"").unwrap().1.split("href=\"/peers/node/").skip(1);
    let names = links.map(|it| it.split_once("<bdi>").unwrap().1.split_once('<').unwrap().0);
    names.collect::<Vec<_>>().join(" ")
}

fn check(view: &str, cases: &[(&str, &str)]) {
    for (typed, expected) in cases {
        let encoded: String = form_urlencoded::byte_serialize(typed.as_bytes()).collect();
        assert_eq!(shown(&format!("view={view}&q={encoded}")), *expected, "{typed}");
    }
}

#[test]
fn states_match_exactly() {
    let machines = [
        ("up", "shop db-1 vault"),
        ("UP role=db", "db-1"),
        ("lost", "db-2"),
        ("left", "attic"),
        ("gone", "db-2 attic"),
        ("missing", "db-2"),
        ("failing", "shop"),
        ("down", "shop"),
        ("degraded", "db-2"),
        ("out of reach", ""),
        ("\"up\" gone", "attic"),
    ];
    check("machines", &machines);
    let services = [("up", "db-1"), ("down", "shop"), ("degraded", "db-2 db-1"), ("lost", "db-2")];
    check("services", &services);
}

#[test]
fn tags_match_like_the_filter_of_peers() {
    let machines = [
        ("role=db", "db-2 db-1"),
        ("role=d", ""),
        ("role=DB", ""),
        ("role!=db up", "shop vault"),
        ("!note up", "shop db-1"),
        ("role=backup,note", "vault"),
        ("note=\"a b,c\"", "vault"),
        ("svc.pg=up", "db-1"),
    ];
    check("machines", &machines);
    check("services", &[("role=db", "db-2 db-1"), ("role=db2", "shop"), ("note", "")]);
}

#[test]
fn text_matches_only_what_is_shown() {
    let machines = [
        ("VAU", "vault"),
        ("backup", "attic vault"),
        ("pg", "db-2 db-1"),
        ("svc", ""),
        ("db123", ""),
        ("0.1.6+db12345 shop", "shop"),
    ];
    check("machines", &machines);
    check("services", &[("web", "shop"), ("pg db-1", "db-1"), ("pg shop", "")]);
}

#[test]
fn port_address_and_id_match_in_each_view() {
    let id = samples::id(2);
    for view in ["machines", "services"] {
        check(view, &[("5432", "db-2 db-1"), ("543", ""), ("10.0.0.2:4433", "shop")]);
        check(view, &[("fd00::2", "shop"), (id.as_str(), "shop"), (&id[1..], "")]);
    }
}

#[test]
fn gone_machines_follow_the_sort_order() {
    assert_eq!(shown(""), "db-2 attic shop db-1 vault");
    assert_eq!(shown("sort=-name"), "db-2 attic vault shop db-1");
    assert_eq!(shown("sort=status"), "attic db-2 db-1 shop vault");
    assert_eq!(shown("sort=-address"), "attic db-2 vault shop db-1");
}

#[test]
fn first_line_names_the_failing_host() {
    let document = office();
    let services = &Services::of(&document);
    let line = health(&full(&Context { services, ..context(&document) }).into_string());
    assert!(line.contains("✕ web 0/1 up (failing on shop)."), "{line}");
}

#[test]
fn details_show_no_announced_health_of_a_gone_host() {
    let document = office();
    let html = details::page(&context(&document), &samples::id(4), &[]).into_string();
    assert!(html.contains("port 5432, unreachable") && !html.contains("svc.pg"), "{html}");
    assert!(html.contains("<title>✕ db-2 lost · "), "{html}");
}
