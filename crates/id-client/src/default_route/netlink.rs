//! Looks up the route of one address, as `ip route get fibmatch` does.

use std::net::IpAddr;

use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    route::{RouteAddress, RouteAttribute, RouteFlags, RouteMessage},
};
use netlink_sys::{Socket, protocols::NETLINK_ROUTE};

/// Returns the prefix length of the route that leads to `ip`, or `None` if there is none or the
/// kernel does not tell.
pub(super) fn prefix_len(ip: IpAddr) -> Option<u8> {
    let (family, len, destination) = match ip {
        IpAddr::V4(ip) => (AddressFamily::Inet, 32, RouteAddress::Inet(ip)),
        IpAddr::V6(ip) => (AddressFamily::Inet6, 128, RouteAddress::Inet6(ip)),
    };
    let mut route = RouteMessage::default();
    route.header.address_family = family;
    route.header.destination_prefix_length = len;
    route.header.flags = RouteFlags::FibMatch;
    route.attributes.push(RouteAttribute::Destination(destination));
    let mut request = NetlinkMessage::from(RouteNetlinkMessage::GetRoute(route));
    request.header.flags = NLM_F_REQUEST;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);

    let socket = Socket::new(NETLINK_ROUTE).ok()?;
    // The kernel queues its response before `send` returns.
    socket.set_non_blocking(true).ok()?;
    socket.send(&bytes, 0).ok()?;
    let (response, _) = socket.recv_from_full().ok()?;
    match NetlinkMessage::deserialize(&response).ok()?.payload {
        // A kernel that ignores the flag responds with a cloned route to the single address.
        NetlinkPayload::InnerMessage(RouteNetlinkMessage::NewRoute(route))
            if !route.header.flags.contains(RouteFlags::Cloned) =>
        {
            Some(route.header.destination_prefix_length)
        }
        _ => None,
    }
}
