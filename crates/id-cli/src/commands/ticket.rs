//! `ticket`: prints a ticket for joining a node's network.

use std::io::{Write, stdout};

use anyhow::Result;
use id_client::{
    Client, FailKind, Whoami,
    id_proto::{Ticket, hub::Hub, iroh_base::EndpointAddr, limits::MAX_ADDRS},
};

use crate::{
    cli::TicketArgs,
    commands::{ask_first, not_reached},
    context::CommandContext,
    exit::{CliError, Exit},
    relays::KnownHubs,
    settings::TicketSettings,
    stderr,
};

pub(crate) async fn run(args: TicketArgs, ctx: &CommandContext) -> Result<Exit> {
    let settings = TicketSettings::new(&args, &ctx.local())?;
    let ask = &settings.ask;
    let endpoint = ctx.endpoint(ask.relay.clone(), ask.key.clone()).await?;
    let client = Client::new(endpoint).with_network(ask.network.clone()).with_timeout(ask.timeout);
    // The node itself knows its reachable addresses best.
    let answer = |node: EndpointAddr| {
        let whoami = client.whoami(node.clone());
        async move { whoami.await.map(|whoami| (node, whoami)) }
    };
    let (node, whoami) = ask_first(&ask.nodes, answer).await?;
    let mut addr = announced_addr(&node, &whoami)?;
    // A node that has just started announces no relay yet. On a private network, nothing else can
    // look it up.
    let lacks_relay = addr.relay_urls().next().is_none() && addr.addrs.len() < MAX_ADDRS;
    if lacks_relay && args.node.is_none() && ask.network.is_private() {
        addr =
            ask.relay.servers.urls().into_iter().take(1).fold(addr, EndpointAddr::with_relay_url);
    }
    let known = KnownHubs::saved(ctx.local().data_dir(), &ask.network);
    if !known.hubs.is_empty() {
        addr = with_hubs(&addr, &whoami, &known);
    }
    let ticket = Ticket {
        network_tag: ask.network.tag(),
        peers: vec![addr],
        invitation: settings.invitation.clone(),
    };
    writeln!(stdout(), "{ticket}")?;
    if ticket.invitation.is_some() {
        stderr::warning("this ticket contains the secret: anyone who has it can join");
    }
    let roster = ask.network.is_private().then(|| ctx.local().roster()).flatten();
    if roster.is_some_and(|it| it.topic() == ask.network.topic()) {
        stderr::note(
            "the ticket works until the secret changes, which can happen by itself when a former member \
             holds it; for lasting access, use `id-cli invite`",
        );
    }
    Ok(Exit::Ok)
}

/// Adds the hubs to a node's address. This machine's own hub is left out of another node's ticket,
/// because it is known only by its loopback address.
fn with_hubs(addr: &EndpointAddr, whoami: &Whoami, known: &KnownHubs) -> EndpointAddr {
    let hubs = known.hubs.iter().filter(|it| it.id == addr.id || Some(it.id) != known.local);
    let best_first = whoami.about.iter().flat_map(|it| &it.announcement.addrs);
    let addrs: Vec<_> = best_first.chain(&addr.addrs).cloned().collect();
    Hub::ticket_addr(addr.id, &addrs, &hubs.copied().collect::<Vec<_>>())
}

/// Returns the node's announced addresses, or the dialled ones if it announces none.
fn announced_addr(node: &EndpointAddr, whoami: &Whoami) -> Result<EndpointAddr, CliError> {
    let Some(about) = &whoami.about else {
        let why = "this network is private";
        return Err(not_reached(&node.id.to_string(), FailKind::NotMember, why));
    };
    let announced = about.announcement.endpoint_addr();
    Ok(if announced.is_empty() { node.clone() } else { announced })
}
