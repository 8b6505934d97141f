//! Invitations to a private network, of either kind.

use std::str::FromStr;

use id_client::Hubs;
use id_proto::{
    Network, ParsePeerError, PeerRef, Seed, Ticket, iroh_base::EndpointAddr,
    roster::RosterInvitation,
};
use iroh::endpoint::{Builder, presets::Preset};

use crate::{
    net::{
        relay_preset::Relay,
        resolver::{Fallback, system_resolver},
    },
    store::text::invitation_in,
};

/// An invitation from `id-cli invite` or `id-cli ticket --with-secret`: all that
/// [`Discovery::invited`](crate::Discovery::invited) needs to join a network.
///
/// Keep its text secret. Neither `Debug` nor a parse error shows it.
#[derive(Debug, Clone)]
pub struct Invitation(pub(super) Kind);

#[derive(Debug, Clone)]
pub(super) enum Kind {
    Roster(RosterInvitation, Vec<Seed>),
    Secret { network: Network, inviters: Vec<EndpointAddr> },
}

impl Invitation {
    /// Returns the name of the network, or `None` for an invitation to a roster. In that case the
    /// node learns the name from a member when it joins.
    pub fn topic(&self) -> Option<&str> {
        self.network().map(Network::topic)
    }

    /// Returns the network, if the invitation contains its secret.
    pub fn network(&self) -> Option<&Network> {
        match &self.0 {
            Kind::Roster(..) => None,
            Kind::Secret { network, .. } => Some(network),
        }
    }

    /// Returns the members to contact.
    pub fn peers(&self) -> &[EndpointAddr] {
        match &self.0 {
            Kind::Roster(invitation, _) => &invitation.peers,
            Kind::Secret { inviters, .. } => inviters,
        }
    }

    /// Returns the relays that the inviter was configured with, if any.
    pub fn relay(&self) -> Option<Relay> {
        self.peers().first().and_then(Relay::of_inviter)
    }
}

/// Selects the [relays of the inviter](Invitation::relay), or else the network's [`Hubs`].
impl Preset for &Invitation {
    fn apply(self, builder: Builder) -> Builder {
        match self.relay() {
            Some(relay) => relay.apply(builder),
            None => builder.dns_resolver(system_resolver(Fallback::None)).preset(&Hubs::default()),
        }
    }
}

impl From<RosterInvitation> for Invitation {
    fn from(invitation: RosterInvitation) -> Self {
        Self(Kind::Roster(invitation, Vec::new()))
    }
}

impl FromStr for Invitation {
    type Err = ParsePeerError;

    /// Parses an invitation, ignoring the quotes and line breaks that mail, chat and shells add.
    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let invalid = |why: String| ParsePeerError::BadTicket(why);
        let found = invitation_in(s);
        let s = found.as_deref().unwrap_or(s);
        match (RosterInvitation::parse_with_hosts(s), s.parse()) {
            (Ok((invitation, hosts)), _) => {
                Ok(Self(Kind::Roster(invitation, hosts.into_iter().map(Seed::from).collect())))
            }
            (_, Ok(PeerRef::Ticket(Ticket { invitation: Some(names), peers, .. }))) => {
                let network = names.network().map_err(|error| invalid(error.to_string()))?;
                Ok(Self(Kind::Secret { network, inviters: peers }))
            }
            (_, Ok(_)) => Err(invalid("not an invitation: make one with `id-cli invite`".into())),
            // Return the first parser's error, because the second parser's error may quote the
            // input, which may be a secret.
            (Err(error), Err(_)) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use id_proto::roster::RosterId;

    use super::*;
    use crate::testing::id;

    fn ticket(invitation: Option<id_proto::Invitation>) -> String {
        Ticket { network_tag: Network::public().tag(), peers: vec![id(1).into()], invitation }
            .to_string()
    }

    fn both_kinds() -> [String; 2] {
        let key = iroh::SecretKey::from_bytes(&[2; 32]);
        let roster = RosterInvitation { roster: RosterId([7; 32]), key, peers: vec![id(1).into()] };
        let names = Network::derive("office", "hunter2").unwrap().invitation();
        [roster.to_string(), ticket(Some(names))]
    }

    #[test]
    fn both_kinds_parse_as_pasted() {
        for (text, topic) in both_kinds().into_iter().zip([None, Some("office")]) {
            let invitation: Invitation = format!("\u{feff}\"{text}\"\r\n").parse().unwrap();
            assert_eq!((invitation.topic(), invitation.peers()[0].id), (topic, id(1)));
            assert!(!format!("{invitation:?}").contains("hunter2"));
        }
    }

    #[test]
    fn errors_quote_no_input() {
        let cut = both_kinds().map(|text| text[..text.len() - 9].to_owned());
        for text in cut.into_iter().chain([ticket(None), "hunter2hunter2".to_owned()]) {
            let error = text.parse::<Invitation>().unwrap_err().to_string();
            assert!(!error.contains(&text[text.len() - 12..]), "{error}");
        }
        assert!("".parse::<Invitation>().is_err());
    }
}
