//! The messages that open a stream to a service. Each is postcard, after a big-endian `u16` length.
//! Variants are only ever appended.

use std::net::SocketAddr;

use iroh_base::{PublicKey, SecretKey, Signature};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Health, Offer, Principal, ServiceName};

/// The protocol between members. Each stream has a [`ServiceName`], a `Result<(), Refusal>` in
/// response, and then the bytes of one TCP connection. These are in [frames](super::frame). The
/// request and an accepting response must have the [flag](decode_flagged).
pub const MEMBER_ALPN: &[u8] = b"id/service/1";
/// The protocol between a program and the node on its machine. The only stream has a
/// [`Credential`], a [`Request`], and then [`Response`]s. The request's [flag](decode_flagged)
/// allows a [`Response::Handover`].
pub const LOCAL_ALPN: &[u8] = b"id/service-local/1";
/// Maximum length of a message. Origin: a request with 60 of the longest names.
pub const MAX_MESSAGE_LEN: usize = 4096;

/// Encodes a message with its length. Returns `None` if it is too long.
pub fn encode(message: &impl Serialize) -> Option<Vec<u8>> {
    let body = postcard::to_stdvec(message).ok().filter(|it| it.len() <= MAX_MESSAGE_LEN)?;
    Some([&(body.len() as u16).to_be_bytes(), &body[..]].concat())
}

/// Decodes a message without its length. Trailing bytes are ignored, so fields can be appended.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    (body.len() <= MAX_MESSAGE_LEN).then(|| postcard::from_bytes(body).ok())?
}

/// Decodes a message and the flag after it.
pub fn decode_flagged<T: DeserializeOwned>(body: &[u8]) -> Option<(T, bool)> {
    let (message, rest) =
        (body.len() <= MAX_MESSAGE_LEN).then(|| postcard::take_from_bytes(body).ok())??;
    Some((message, rest.first() == Some(&1)))
}

/// The reason why no stream was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Refusal {
    #[error("no such service")]
    UnknownService,
    #[error("the service is failing")]
    Failing,
    #[error("the service is draining")]
    Draining,
    #[error("this node is not allowed to use the service")]
    NotAllowed,
    #[error("the service is listed, but not forwarded")]
    NotForwarded,
    #[error("too many open connections")]
    Busy,
    #[error("the host is unreachable")]
    Unreachable,
    #[error("one of the two nodes is not a member of the network")]
    NotMember,
    #[error("no such member")]
    UnknownMember,
    #[error("several machines have this name, or had it")]
    AmbiguousMember,
    #[error("this network has no roster to vouch for names")]
    NoRoster,
    #[error("this key may not use the node's identity")]
    UnknownKey,
}

/// A proof that the holder of a key is behind a connection.
///
/// The program does not dial under that key, because iroh mixes up the paths of concurrent
/// endpoints that share one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    key: PublicKey,
    signature: Signature,
}

impl Credential {
    /// Signs for the connections from the endpoint `caller` to `node`.
    pub fn new(key: &SecretKey, caller: PublicKey, node: PublicKey) -> Self {
        Self { key: key.public(), signature: key.sign(&Self::signed(caller, node)) }
    }

    /// Returns the key, if it has signed for the connections from `caller` to `node`.
    pub fn verify(&self, caller: PublicKey, node: PublicKey) -> Option<PublicKey> {
        self.key.verify(&Self::signed(caller, node), &self.signature).ok().map(|()| self.key)
    }

    fn signed(caller: PublicKey, node: PublicKey) -> Vec<u8> {
        [LOCAL_ALPN, caller.as_bytes(), node.as_bytes()].concat()
    }
}

/// A request to the local node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Request {
    /// Lists all services: each [`Response::Instance`], then [`Response::Done`].
    List,
    /// Joins the stream to a service of the member with this name or id, after [`Response::Done`].
    Connect { member: String, service: ServiceName },
    /// Listens at a loopback address until the connection closes, and passes each TCP connection to
    /// a healthy instance on one of `hosts`, or on any member if that is empty. After
    /// [`Response::Listening`], each [`Response::Refused`] reports a failed TCP connection, except
    /// for [`Refusal::UnknownMember`], which reports that one of `hosts` denotes no machine.
    Forward { listen: SocketAddr, service: ServiceName, hosts: Vec<Principal> },
    /// Drains a service of this node: [`Response::Open`], then [`Response::Done`] once it is idle.
    Drain(ServiceName),
    /// Ends the draining of a service: [`Response::Done`].
    Resume(ServiceName),
    /// Watches the member with this name or id: [`Response::Done`] if `Connect` would dial it, and
    /// then [`Refusal::Unreachable`] once it is lost.
    AwaitLoss(String),
}

/// A response of the local node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Response {
    /// Success.
    Done,
    /// An expected failure.
    Refused(Refusal),
    /// Another failure, such as a port that is in use.
    Error(String),
    /// An item of the list.
    Instance(Instance),
    /// The bound address.
    Listening(SocketAddr),
    /// The number of open connections.
    Open(u32),
    /// The exchange continues on a TCP connection to this loopback address, which starts with this
    /// token. A program that cannot connect sends an empty message, and continues on the stream.
    Handover(SocketAddr, [u8; 32]),
}

/// A response to [`Request::List`]. The [`Response`] cannot hold [`Health::Unreachable`], so the
/// health and its reason follow it. The message's [flag](decode_flagged) marks an instance as
/// [unchecked](super::unchecked).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed(
    Response,
    #[serde(deserialize_with = "if_present")] Option<Health>,
    #[serde(deserialize_with = "if_present")] Option<String>,
);

fn if_present<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    rest: D,
) -> Result<Option<T>, D::Error> {
    Ok(Option::deserialize(rest).unwrap_or(None))
}

impl Listed {
    /// Sets the reason why the instance is not up.
    #[must_use]
    pub fn with_reason(self, reason: Option<String>) -> Self {
        Self(self.0, self.1, reason)
    }

    /// Returns the reason why the instance is not up, if the node knows it. The text is for people.
    pub fn reason(&self) -> Option<&str> {
        self.2.as_deref()
    }
}

impl From<Instance> for Listed {
    fn from(mut instance: Instance) -> Self {
        let health = instance.offer.health;
        if health == Health::Unreachable {
            instance.offer.health = Health::Failing;
        }
        Self(Response::Instance(instance), Some(health), None)
    }
}

impl From<Listed> for Response {
    fn from(Listed(mut response, health, _): Listed) -> Self {
        if let (Self::Instance(instance), Some(health)) = (&mut response, health) {
            instance.offer.health = health;
        }
        response
    }
}

/// A service on one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The service.
    pub offer: Offer,
    /// The member's id.
    pub node: PublicKey,
    /// The member's name in the roster, or its announced name if the network has no roster.
    pub member: Option<String>,
    /// The name of the member's invitation.
    pub invitation: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_instance_is_compatible_in_both_directions() {
        let instance = |health| Instance {
            offer: Offer { name: "web".parse().unwrap(), port: 80, health },
            node: SecretKey::from_bytes(&[1; 32]).public(),
            member: None,
            invitation: None,
        };
        let read = |bytes: &[u8]| Response::from(decode::<Listed>(&bytes[2..]).unwrap());
        let listed = Listed::from(instance(Health::Unreachable));
        let new = encode(&listed.clone().with_reason(Some("a".into()))).unwrap();
        assert_eq!(new[new.len() - 5..], [1, 3, 1, 1, b'a']);
        assert_eq!(decode::<Listed>(&new[2..]).unwrap().reason(), Some("a"));
        assert_eq!(decode(&new[2..new.len() - 3]), Some(listed), "0.1.3 sends no reason");
        assert_eq!(read(&new), Response::Instance(instance(Health::Unreachable)));
        assert_eq!(decode(&new[2..]), Some(Response::Instance(instance(Health::Failing))));
        for old in [Response::Instance(instance(Health::Up)), Response::Done] {
            assert_eq!(read(&encode(&old).unwrap()), old);
        }
    }
    use crate::services::Health;

    #[track_caller]
    fn pinned<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(it: T, body: &[u8]) {
        assert_eq!(encode(&it).unwrap(), [&[0, body.len() as u8], body].concat());
        assert_eq!(decode(body), Some(it));
    }

    #[test]
    fn bytes_are_pinned() {
        use Refusal::*;
        let web = || "web".parse::<ServiceName>().unwrap();
        let (listen, node) =
            (([127, 0, 0, 1], 80).into(), SecretKey::from_bytes(&[1; 32]).public());
        pinned(web(), b"\x03web");
        pinned(Ok::<_, Refusal>(()), &[0]);
        let remote = [UnknownService, Failing, Draining, NotAllowed, NotForwarded, Busy];
        let local = [Unreachable, NotMember, UnknownMember, AmbiguousMember, NoRoster, UnknownKey];
        for (code, refusal) in (0..).zip(remote.into_iter().chain(local)) {
            pinned(Err::<(), _>(refusal), &[1, code]);
            pinned(Response::Refused(refusal), &[1, code]);
        }
        pinned(Request::List, &[0]);
        pinned(Request::Connect { member: "a".into(), service: web() }, b"\x01\x01a\x03web");
        let hosts = vec!["a".parse().unwrap(), "@b".parse().unwrap()];
        let forward = b"\x02\0\x7f\0\0\x01\x50\x03web\x02\x01\x01a\x02\x01b";
        pinned(Request::Forward { listen, service: web(), hosts }, forward);
        pinned([Principal::Roster, Principal::SecretHolder], &[3, 4]);
        pinned(Request::Drain(web()), b"\x03\x03web");
        pinned(Request::Resume(web()), b"\x04\x03web");
        pinned(Request::AwaitLoss("a".into()), b"\x05\x01a");
        pinned(Response::Done, &[0]);
        pinned(Response::Error("a".into()), b"\x02\x01a");
        let offer = Offer { name: web(), port: 80, health: Health::Draining };
        let instance = Instance { offer, node, member: Some("a".into()), invitation: None };
        let bytes = [&b"\x03\x03web\x50\x02"[..], node.as_bytes(), b"\x01\x01a\0"].concat();
        pinned(Response::Instance(instance), &bytes);
        pinned(Response::Listening(listen), b"\x04\0\x7f\0\0\x01\x50");
        pinned(Response::Open(7), &[5, 7]);
        assert_eq!(decode::<ServiceName>(b"\x03a\nb"), None);
        let handover = [&b"\x06\0\x7f\0\0\x01\x50"[..], &[9; 32]].concat();
        pinned(Response::Handover(listen, [9; 32]), &handover);
        pinned((web(), true), b"\x03web\x01");
        pinned((Ok::<_, Refusal>(()), true), &[0, 1]);
    }

    #[test]
    fn flag_is_optional_in_both_directions() {
        let web = "web".parse::<ServiceName>().unwrap();
        assert_eq!(decode_flagged(b"\x03web"), Some((web.clone(), false)));
        assert_eq!(decode_flagged(b"\x03web\x01"), Some((web.clone(), true)));
        assert_eq!(decode(b"\x03web\x01"), Some(web));
    }

    #[test]
    fn credential_is_bound_to_both_endpoints() {
        let key = SecretKey::from_bytes(&[1; 32]);
        let [caller, node, other] = [2, 3, 4].map(|n| SecretKey::from_bytes(&[n; 32]).public());
        let credential = Credential::new(&key, caller, node);
        assert_eq!(credential.verify(caller, node), Some(key.public()));
        assert_eq!([credential.verify(other, node), credential.verify(caller, other)], [None; 2]);
    }
}
