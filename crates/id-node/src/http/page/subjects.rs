//! What a search finds in a machine, in an instance of a service, and in a member.

use id_proto::services::Health;
use id_render::{Row, health_word};

use super::{
    Context,
    machine::{self, Machine},
    search::Subject,
    services::{Instance, Service},
};

/// Describes a row of the machines view.
pub(super) fn machine<'a>(cx: &Context<'a>, peer: &'a Row) -> Subject<'a> {
    let (machine, mut subject) = (Machine::with_services(cx, peer), host(cx, peer));
    let version = machine.version.as_deref();
    let texts = [
        Some(&*machine.status),
        machine.address.as_deref(),
        machine.is_hub.then_some("hub"),
        version.map(machine::release),
        machine.tags_summary.as_deref(),
    ];
    subject.texts.extend(texts.into_iter().flatten().map(str::to_owned));
    subject.texts.extend(machine.services.iter().map(|it| it.0.name.to_string()));
    subject.words.extend(version.map(str::to_owned));
    subject.words.push(peer.presence().into_owned());
    for (offer, is_unchecked) in &machine.services {
        subject.words.extend([offer.name.to_string(), offer.port.to_string()]);
        // `up` is the state of the machine, whatever its services announce.
        let health = health_word(offer.health, *is_unchecked);
        subject.words.extend((health != Health::Up.as_str()).then(|| health.to_owned()));
        if offer.health != Health::Up {
            let verdict = cx.services.get(&offer.name).and_then(|it| it.verdict(cx.is_cut_off));
            subject.words.extend(verdict.map(str::to_owned));
        }
    }
    subject
}

/// Describes an instance in the services view. There, `up` is the health of the instance.
pub(super) fn instance<'a>(
    cx: &Context<'a>,
    service: &Service<'a>,
    instance: &Instance<'a>,
) -> Subject<'a> {
    let mut subject = host(cx, instance.host);
    subject.texts.extend([service.name.to_string(), instance.word().to_owned()]);
    subject.words.push(instance.port.to_string());
    let states = [Some(instance.health.as_str()), Some(instance.word())];
    let states = states.into_iter().chain([service.verdict(cx.is_cut_off)]);
    subject.words.extend(states.flatten().map(str::to_owned));
    subject.words.extend((!instance.host.is_up()).then(|| instance.host.presence().into_owned()));
    subject
}

/// Describes a row of the members view, which shows the `texts` and the `status`.
pub(super) fn member<'a>(
    cx: &Context<'a>,
    node_id: &'a str,
    peer: Option<&'a Row>,
    texts: [Option<&str>; 2],
    status: &str,
) -> Subject<'a> {
    let listed = peer.filter(|it| !it.is_former());
    let mut words = listed.map(|it| machine(cx, it).words).unwrap_or_default();
    // A node that has lost its membership may still run, but its row does not say `up`.
    words.retain(|it| it != "up" && it != "unlisted");
    // Besides the status, its last word: `invitation revoked` is also `revoked`.
    words.extend([status].into_iter().chain(status.rsplit(' ').next()).map(str::to_owned));
    let texts = texts.into_iter().flatten().chain([status]).map(str::to_owned).collect();
    Subject { node_id, peer, texts, words }
}

/// Describes what all views share of a machine: its name, its kind, and how the summary and the
/// first line count it.
fn host<'a>(cx: &Context<'a>, peer: &'a Row) -> Subject<'a> {
    let words = [
        peer.is_gone().then_some("gone"),
        (!peer.is_gone() && !peer.is_up()).then_some("not reached"),
        cx.is_missing(peer).then_some("missing"),
        cx.members.map(|it| it.kind(&peer.node_id)),
    ];
    Subject {
        node_id: &peer.node_id,
        peer: Some(peer),
        texts: Vec::from_iter(machine::name(peer.name.as_deref()).map(String::from)),
        words: words.into_iter().flatten().map(str::to_owned).collect(),
    }
}
