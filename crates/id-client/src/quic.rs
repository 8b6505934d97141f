//! QUIC and TLS settings for cheap short connections. They work with any iroh endpoint.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use iroh::endpoint::{QuicTransportConfig, QuicTransportConfigBuilder};
use noq_proto::congestion::CubicConfig;
use rustls::{
    CipherSuite, CipherSuiteCommon, SupportedCipherSuite, Tls13CipherSuite,
    crypto::{
        CryptoProvider,
        ring::{self, kx_group},
    },
};

use crate::gauge::{Recovery, gauged};

/// Initial congestion window, in bytes. Origin: 32 packets, as in Chromium and its servers. With
/// iroh's ten, pacing sends the few packets of a request and its response a tenth of a round trip
/// apart.
const INITIAL_WINDOW: u64 = 32 * 1200;

/// Initial packet size. Origin: every IPv6 path carries it. The connection ids that iroh endpoints
/// exchange fit into one such packet, but not into the usual 1200 bytes.
const INITIAL_MTU: u16 = 1232;

/// The round trip that a request assumes until it has measured one. Origin: as in Chromium. QUIC
/// then repeats a handshake after 0.3 and 0.9 s, instead of after 1 and 3 s.
///
/// Lasting connections keep the default, because it also sets the duration of hole punching.
pub(crate) const INITIAL_RTT: Duration = Duration::from_millis(100);

/// Send and receive window of a connection, in bytes. Origin: 5 MB/s over 100 ms; 1,000 callers
/// that do not read then hold 0.5 GB instead of 10.
const WINDOW: u32 = 512 * 1024;
/// Receive window of one response, in bytes. Origin: QUIC's usual 12.5 MB/s over 100 ms, for large
/// tables from distant peers.
const RESPONSE_WINDOW: u32 = 1_250_000;
/// Most open streams of each kind for a peer. Origin: protocol.md; gossip uses one for each topic.
const MAX_STREAMS: u32 = 32;

/// Returns base transport settings that bound the memory a peer can consume.
///
/// Use them for dials too: a dial's settings replace the endpoint's, and iroh's defaults do not
/// bound a whole connection.
pub fn limited_transport() -> QuicTransportConfigBuilder {
    QuicTransportConfig::builder()
        .max_concurrent_bidi_streams(MAX_STREAMS.into())
        .max_concurrent_uni_streams(MAX_STREAMS.into())
        .receive_window(WINDOW.into())
        .stream_receive_window(WINDOW.into())
        .send_window(WINDOW.into())
}

/// Returns transport settings for short request-response connections, for client or server.
pub fn transport_config() -> QuicTransportConfig {
    request_transport().build()
}

/// Returns a builder of [`transport_config`].
pub fn request_transport() -> QuicTransportConfigBuilder {
    for_questions(limited_transport()).initial_rtt(INITIAL_RTT)
}

/// Returns the settings for a [`Client`](crate::Client)'s connections, on which the server may open
/// no streams.
///
/// The connection's window holds two responses. A client leaves a table unread while it requests
/// tags or states, and their response could not arrive if the table filled the whole window.
pub(crate) fn client_config() -> QuicTransportConfig {
    request_transport()
        .max_concurrent_bidi_streams(0_u32.into())
        .max_concurrent_uni_streams(0_u32.into())
        .receive_window((2 * RESPONSE_WINDOW).into())
        .stream_receive_window(RESPONSE_WINDOW.into())
        .build()
}

/// Tunes `transport` for connections that end after one request. Disables MTU discovery, which
/// would send more packets than the request, and raises the initial window to avoid pacing delays.
pub fn for_questions(transport: QuicTransportConfigBuilder) -> QuicTransportConfigBuilder {
    let mut congestion = CubicConfig::default();
    congestion.initial_window(INITIAL_WINDOW);
    transport
        .initial_mtu(INITIAL_MTU)
        .mtu_discovery_config(None)
        .congestion_controller_factory(gauged(Arc::new(congestion), Recovery::Redial))
}

/// Returns a TLS provider that makes handshakes cheaper, for an endpoint that queries many peers.
///
/// It prefers AES-128 to AES-256 because of the associated hash: processors usually accelerate
/// SHA-256 but not SHA-384, which costs 5 % of a short connection at each end.
///
/// It exchanges keys by X25519, and omits P-384. rustls prefers P-384 since 0.23.48, which doubles
/// the cost of a short connection; merely listing it makes such a server send a
/// `HelloRetryRequest`, which adds a round trip.
///
/// It also omits the post-quantum key exchange of iroh's own presets, whose key share does not fit
/// into one packet. A node reads the ALPN from the first packet to recognise knocks and misdirected
/// dials, and limits the rate of attempts without one.
///
/// Pass it to [`iroh::endpoint::Builder::crypto_provider`]. That also applies to relay connections:
/// see [`compatible_crypto_provider`].
pub fn crypto_provider() -> Arc<CryptoProvider> {
    /// iroh 1.7 seals its tokens with the first cipher suite, and panics unless its key has 32
    /// bytes. So AES-256 comes first, with QUIC disabled for that entry.
    static FOR_TOKENS: LazyLock<Option<Tls13CipherSuite>> = LazyLock::new(|| {
        let suite = ring::cipher_suite::TLS13_AES_256_GCM_SHA384.tls13()?;
        let Tls13CipherSuite { hkdf_provider, aead_alg, .. } = *suite;
        let common = CipherSuiteCommon { ..suite.common };
        Some(Tls13CipherSuite { common, hkdf_provider, aead_alg, quic: None })
    });
    #[allow(deprecated, reason = "iroh takes ring; rustls recommends what needs a C compiler")]
    let mut provider = ring::default_provider();
    provider.kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    let preferred = CipherSuite::TLS13_AES_128_GCM_SHA256;
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != preferred);
    if let Some(suite) = &*FOR_TOKENS {
        provider.cipher_suites.insert(0, SupportedCipherSuite::Tls13(suite));
    }
    Arc::new(provider)
}

/// Returns [`crypto_provider`] with P-384 as a last resort, for relays and other HTTPS servers that
/// require it.
///
/// Two endpoints that both use this provider negotiate P-384, and lose the savings of X25519.
pub fn compatible_crypto_provider() -> Arc<CryptoProvider> {
    let mut provider = crypto_provider();
    Arc::make_mut(&mut provider).kx_groups.push(kx_group::SECP384R1);
    provider
}

#[cfg(test)]
mod tests {
    use rustls::NamedGroup;

    use super::*;

    #[test]
    fn token_cipher_is_first_and_quic_prefers_aes_128() {
        let provider = crypto_provider();
        let suites: Vec<_> = provider.cipher_suites.iter().filter_map(|it| it.tls13()).collect();
        assert_eq!(suites[0].aead_alg.key_len(), 32);
        let of_quic = suites.iter().find(|suite| suite.quic.is_some()).unwrap();
        assert_eq!(of_quic.common.suite, CipherSuite::TLS13_AES_128_GCM_SHA256);
        assert_eq!(suites.iter().filter(|suite| suite.quic.is_some()).count(), 3);
    }

    #[test]
    fn only_compatible_provider_offers_p384() {
        let names = |provider: &CryptoProvider| -> Vec<_> {
            provider.kx_groups.iter().map(|group| group.name()).collect()
        };
        let cheap = [NamedGroup::X25519, NamedGroup::secp256r1];
        assert_eq!(names(&crypto_provider()), cheap);
        let all = [&cheap[..], &[NamedGroup::secp384r1]].concat();
        assert_eq!(names(&compatible_crypto_provider()), all);
    }
}
