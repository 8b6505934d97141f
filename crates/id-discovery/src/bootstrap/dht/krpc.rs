//! The messages of a DHT client: KRPC (BEP 5), read-only (BEP 43), with mutable items (BEP 44).

use std::net::{Ipv4Addr, SocketAddrV4};

use id_proto::iroh_base::{PublicKey, Signature};
use mainline::{Id, MutableItem};

/// Maximum length of a message, in bytes. Origin: a value of 1,000 bytes with its signature and 20
/// nodes.
pub(crate) const MAX_MESSAGE_LEN: usize = 2048;
/// Maximum number of nodes read from a response. Origin: the `mainline` crate sends as many.
const MAX_NODES: usize = 20;
/// Maximum length of a write token. Origin: implementations use 4 to 20 bytes.
const MAX_TOKEN_LEN: usize = 64;

/// The identifier that a response repeats.
pub(crate) type Transaction = [u8; 4];

/// A DHT node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Server {
    pub(super) id: Id,
    pub(super) addr: SocketAddrV4,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Request<'a> {
    Get(Id),
    GetPeers(Id),
    Write { write: &'a Write, token: &'a [u8] },
}

#[derive(Debug)]
pub(super) enum Write {
    Put(Box<MutableItem>),
    Announce { hash: Id, port: u16 },
}

impl Request<'_> {
    pub(super) fn encode(self, sender: Id, transaction: Transaction) -> Vec<u8> {
        // Bencode requires sorted keys.
        let out = Writer(b"d1:ad".to_vec()).bytes("id", sender.as_bytes());
        let (out, method) = match self {
            Self::Get(target) => (out.bytes("target", target.as_bytes()), "get"),
            Self::GetPeers(hash) => (out.bytes("info_hash", hash.as_bytes()), "get_peers"),
            Self::Write { write: Write::Put(item), token } => {
                let out = out.bytes("k", item.key());
                let out = item.salt().into_iter().fold(out, |out, salt| out.bytes("salt", salt));
                let out = out.int("seq", item.seq()).bytes("sig", item.signature());
                // BEP 44 has no `target` here, but the `mainline` crate's servers require it.
                let out = out.bytes("target", item.target().as_bytes());
                (out.bytes("token", token).bytes("v", item.value()), "put")
            }
            Self::Write { write: Write::Announce { hash, port }, token } => {
                let out = out.bytes("info_hash", hash.as_bytes()).int("port", (*port).into());
                (out.bytes("token", token), "announce_peer")
            }
        };
        let out = out.end().bytes("q", method.as_bytes()).int("ro", 1);
        out.bytes("t", &transaction).bytes("y", b"q").end().0
    }
}

/// A response, or the code of an error.
pub(crate) type Reply = Result<Response, i64>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Response {
    pub(super) id: Id,
    /// The nodes closest to the target that the sender knows.
    pub(crate) nodes: Vec<Server>,
    /// The permission to write to the sender.
    pub(super) token: Option<Vec<u8>>,
    pub(crate) peers: Vec<SocketAddrV4>,
    /// The sequence number, signature and value of an unverified item.
    item: Option<(i64, [u8; 64], Vec<u8>)>,
}

impl Response {
    /// Returns the response's item, if `key` has signed it with `salt`.
    pub(crate) fn item(&self, key: [u8; 32], salt: Option<&[u8]>) -> Option<MutableItem> {
        let (seq, signature, value) = self.item.as_ref()?;
        let signed = salt.into_iter().fold(Writer(Vec::new()), |out, it| out.bytes("salt", it));
        let signed = signed.int("seq", *seq).bytes("v", value).0;
        PublicKey::from_bytes(&key)
            .ok()?
            .verify(&signed, &Signature::from_bytes(signature))
            .ok()?;
        Some(MutableItem::new_signed_unchecked(key, *signature, value, *seq, salt))
    }
}

/// Decodes a response or an error. Returns `None` for a request or a malformed message.
pub(crate) fn decode(message: &[u8]) -> Option<(Transaction, Reply)> {
    let message = Value(Some(message).filter(|it| it.len() <= MAX_MESSAGE_LEN)?);
    let reply = match message.get("y")?.bytes()? {
        b"r" => Ok(response(message.get("r")?)?),
        b"e" => Err(message.get("e")?.elements(b'l').next()?.int()?),
        _ => return None,
    };
    Some((message.get("t")?.array()?, reply))
}

fn response(fields: Value<'_>) -> Option<Response> {
    let bytes = |key| fields.get(key).and_then(Value::bytes);
    let node = |it: &[u8; 26]| {
        let (id, rest) = it.split_first_chunk::<20>()?;
        Some(Server { id: (*id).into(), addr: addr(rest.try_into().ok()?) })
    };
    let nodes = bytes("nodes").unwrap_or_default().as_chunks().0.iter().take(MAX_NODES);
    let peers = fields.get("values").into_iter().flat_map(|it| it.elements(b'l'));
    let item =
        || Some((fields.get("seq")?.int()?, fields.get("sig")?.array()?, bytes("v")?.into()));
    Some(Response {
        id: fields.get("id")?.array::<20>()?.into(),
        nodes: nodes.filter_map(node).collect(),
        token: bytes("token").filter(|it| it.len() <= MAX_TOKEN_LEN).map(Vec::from),
        peers: peers.filter_map(Value::array).map(addr).collect(),
        item: item(),
    })
}

fn addr([a, b, c, d, high, low]: [u8; 6]) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(a, b, c, d), u16::from_be_bytes([high, low]))
}

/// An encoder of the entries of a bencoded dictionary.
struct Writer(Vec<u8>);

impl Writer {
    fn bytes(mut self, key: &str, value: &[u8]) -> Self {
        self.0.extend(format!("{}:{key}{}:", key.len(), value.len()).bytes());
        self.0.extend(value);
        self
    }

    fn int(mut self, key: &str, value: i64) -> Self {
        self.0.extend(format!("{}:{key}i{value}e", key.len()).bytes());
        self
    }

    fn end(mut self) -> Self {
        self.0.push(b'e');
        self
    }
}

/// Bytes that start with a bencoded value. Reading them neither recurses nor allocates.
#[derive(Clone, Copy)]
struct Value<'a>(&'a [u8]);

impl<'a> Value<'a> {
    fn int(self) -> Option<i64> {
        Some(number(self.0.strip_prefix(b"i")?, b'e')?.0)
    }

    fn bytes(self) -> Option<&'a [u8]> {
        let (len, rest) = number(self.0, b':')?;
        rest.get(..len)
    }

    fn array<const N: usize>(self) -> Option<[u8; N]> {
        self.bytes()?.try_into().ok()
    }

    /// Returns the value of `key` in a dictionary.
    fn get(self, key: &str) -> Option<Self> {
        let mut elements = self.elements(b'd');
        loop {
            let (name, value) = (elements.next()?, elements.next()?);
            if name.bytes()? == key.as_bytes() {
                return Some(value);
            }
        }
    }

    /// Returns the well-formed elements at the start of a list (`l`) or a dictionary (`d`).
    fn elements(self, kind: u8) -> impl Iterator<Item = Self> {
        let mut rest = self.0.strip_prefix(&[kind]).unwrap_or_default();
        std::iter::from_fn(move || {
            let element = Self(rest);
            rest = element.skip()?;
            Some(element)
        })
    }

    /// Returns the bytes after the value.
    fn skip(self) -> Option<&'a [u8]> {
        let (mut rest, mut depth) = (self.0, 0_usize);
        loop {
            let (first, tail) = rest.split_first()?;
            (rest, depth) = match first {
                b'l' | b'd' => (tail, depth + 1),
                b'e' => (tail, depth.checked_sub(1)?),
                b'i' => (number::<i128>(tail, b'e')?.1, depth),
                _ => (number::<usize>(rest, b':').and_then(|(len, it)| it.get(len..))?, depth),
            };
            if depth == 0 {
                return Some(rest);
            }
        }
    }
}

/// Returns the decimal number before `end`, and the bytes after `end`.
fn number<T: std::str::FromStr>(bytes: &[u8], end: u8) -> Option<(T, &[u8])> {
    let at = bytes.iter().position(|it| *it == end)?;
    Some((str::from_utf8(&bytes[..at]).ok()?.parse().ok()?, &bytes[at + 1..]))
}

#[cfg(test)]
mod tests {
    use mainline::SigningKey;

    use super::*;

    const ID: &[u8; 20] = b"abcdefghij0123456789";

    fn message(fields: &[u8]) -> Vec<u8> {
        [b"d1:rd2:id20:", &ID[..], fields, b"e1:t4:wxyz1:y1:re"].concat()
    }

    #[test]
    fn request_is_canonical_and_read_only() {
        let write = &Write::Announce { hash: (*ID).into(), port: 6881 };
        let request = Request::Write { write, token: b"abc" };
        assert_eq!(
            str::from_utf8(&request.encode((*ID).into(), *b"wxyz")).unwrap(),
            "d1:ad2:id20:abcdefghij01234567899:info_hash20:abcdefghij01234567894:porti6881e\
             5:token3:abce1:q13:announce_peer2:roi1e1:t4:wxyz1:y1:qe"
        );
    }

    #[test]
    fn unknown_and_unsorted_fields_are_accepted() {
        let fields = b"6:valuesl6:\x0a\0\0\x01\0\x072:v6e1:xld1:yi-1eee5:token1:t5:nodes26:";
        let (transaction, reply) =
            decode(&message(&[&fields[..], ID, b"\x0a\0\0\x02\x01\0"].concat())).unwrap();
        let response = reply.unwrap();
        assert_eq!((&transaction, response.token), (b"wxyz", Some(b"t".to_vec())));
        assert_eq!(response.peers, ["10.0.0.1:7".parse().unwrap()]);
        assert_eq!(response.nodes[0].addr, "10.0.0.2:256".parse().unwrap());
        assert_eq!(decode(b"d1:eli302e3:olde1:t4:wxyz1:y1:ee"), Some((*b"wxyz", Err(302))));
    }

    #[test]
    fn item_needs_the_signature_of_its_key_and_salt() {
        let item = MutableItem::new(SigningKey::from_bytes(&[1; 32]), b"value", 7, Some(b"salt"));
        let read = |seq, key, salt: &[u8]| {
            let fields = Writer(Vec::new()).int("seq", seq).bytes("sig", item.signature());
            let (_, reply) = decode(&message(&fields.bytes("v", b"value").0)).unwrap();
            reply.unwrap().item(key, Some(salt))
        };
        assert_eq!(read(7, *item.key(), b"salt"), Some(item.clone()));
        let other = SigningKey::from_bytes(&[2; 32]).verifying_key().to_bytes();
        assert_eq!(read(8, *item.key(), b"salt"), None);
        assert_eq!(read(7, *item.key(), b"sand"), None);
        assert_eq!(read(7, other, b"salt"), None);
    }

    #[test]
    fn malformed_messages_are_ignored() {
        let whole = message(b"");
        assert!((0..whole.len() - 1).all(|len| decode(&whole[..len]).is_none()));
        assert_eq!(decode(&[b'l'; MAX_MESSAGE_LEN]), None);
        assert_eq!(decode(b"d1:y18446744073709551615:r"), None);
        assert_eq!(decode(&Request::Get(Id::random()).encode(Id::random(), [0; 4])), None);
        assert_eq!(decode(&message(&Writer(Vec::new()).bytes("x", &[0; 2048]).0)), None);
    }
}
