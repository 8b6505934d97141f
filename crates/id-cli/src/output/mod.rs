//! Output formats. Each renders the same [`Document`], most of them through `id-render`.

#[cfg(feature = "blobs")]
pub(crate) mod blobs;
pub(crate) mod columns;
pub(crate) mod diff;
pub(crate) mod doctor;
pub(crate) mod explain;
pub(crate) mod fit;
mod introducers;
pub(crate) mod services;
pub(crate) mod status;
mod table;
pub(crate) mod watch;

#[cfg(test)]
pub(crate) mod samples;
#[cfg(test)]
mod tests;

use std::io::{self, BufWriter, Stdout, Write};

use clap::ValueEnum;

use id_client::CrawledPeer;
pub(crate) use id_render::text::{short_duration, short_id};
use id_render::{Document, Extras, Header, Peer, Tool, dot, graphml, json, jsonl, svg, tsv};

pub(crate) use self::table::Detail;
use crate::filter::PeerFilter;

/// The `tool` field of JSON documents.
pub(crate) const TOOL: Tool =
    Tool { name: env!("CARGO_PKG_NAME"), version: env!("CARGO_PKG_VERSION") };

/// Maximum number of gone peers that the plain table of a public network lists. Origin: a few are
/// likely the user's own machines, and more would bury the live ones.
const MAX_GONE_STRANGERS: usize = 3;

/// The output format of `peers`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people: one line per peer
    Table,
    /// For cut and awk: node id, name, blob count, last seen; `-` if unknown
    Tsv,
    /// For programs: one document, described by docs/peers.schema.json
    Json,
    /// For streaming: one line per peer, as soon as it responds or fails
    Jsonl,
    /// For Graphviz: peers and edges
    Dot,
    /// For Gephi, yEd and networkx: peers and edges
    Graphml,
    /// A picture: the start node in the centre, a ring for each hop
    Svg,
}

impl Format {
    /// Returns when the format includes edges.
    pub(crate) fn edges(self) -> EdgeUse {
        match self {
            Self::Table | Self::Tsv => EdgeUse::Never,
            Self::Json | Self::Jsonl => EdgeUse::IfAsked,
            Self::Dot | Self::Graphml | Self::Svg => EdgeUse::Always,
        }
    }
}

/// When a format includes edges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EdgeUse {
    Never,
    IfAsked,
    Always,
}

/// Prints peers to stdout, streaming if the format allows it.
#[derive(Debug)]
pub(crate) struct Printer<W = Stdout> {
    how: PrintMode<W>,
    only: PeerFilter,
    detail: Detail,
    /// The width of the terminal, to which a table is fitted.
    max_width: Option<usize>,
}

#[derive(Debug)]
enum PrintMode<W> {
    /// Everything at the end.
    AtEnd(Format, W),
    /// Line by line.
    Lines(jsonl::Lines<W>),
}

impl<W: Write> Printer<W> {
    /// Prints the header, if the format streams.
    pub(crate) fn start(
        out: W,
        format: Format,
        only: PeerFilter,
        detail: Detail,
        header: &Header,
    ) -> io::Result<Self> {
        let how = match format {
            Format::Jsonl => PrintMode::Lines(jsonl::Lines::start(out, header)?),
            other => PrintMode::AtEnd(other, out),
        };
        Ok(Self { how, only, detail, max_width: None })
    }

    pub(crate) fn with_max_width(self, max_width: Option<usize>) -> Self {
        Self { max_width, ..self }
    }

    /// Prints a peer whose query has finished, if the format streams.
    pub(crate) fn peer(&mut self, peer: &CrawledPeer) -> io::Result<()> {
        let PrintMode::Lines(lines) = &mut self.how else {
            return Ok(());
        };
        let extras = Extras::of_announcements(&peer.announcement);
        let peer = Peer::crawled(peer);
        if self.only.is_of(&peer, &extras) { lines.peer_with(&peer, &extras) } else { Ok(()) }
    }

    /// Returns a note on the gone peers that [`Self::finish`] only counts.
    pub(crate) fn hidden_note(&self, document: &Document, extras: &Extras) -> Option<String> {
        let n_gone = extras.absence.as_ref()?.gone.len();
        let is_plain = matches!(self.how, PrintMode::AtEnd(Format::Table, _))
            && self.detail == Detail::Usual
            && self.only == PeerFilter::default();
        // The peers that an incomplete list misses may well be running.
        (is_plain
            && document.crawl.complete
            && !document.header.network.private
            && n_gone > MAX_GONE_STRANGERS)
            .then(|| format!("{n_gone} nodes have come and gone; -v lists them"))
    }

    /// Prints the rest.
    pub(crate) fn finish(self, document: &Document, extras: &Extras) -> io::Result<()> {
        let hides_gone = self.hidden_note(document, extras).is_some();
        let mut some = (self.only != PeerFilter::default() || hides_gone)
            .then(|| self.select(document, extras));
        some.iter_mut()
            .filter(|_| hides_gone)
            .for_each(|(_, extras)| extras.absence.iter_mut().for_each(|it| it.gone.clear()));
        let (document, extras) = some.as_ref().map_or((document, extras), |it| (&it.0, &it.1));
        match self.how {
            PrintMode::AtEnd(format, out) => render(
                format,
                document,
                extras,
                (self.detail, self.max_width),
                &mut BufWriter::new(out),
            ),
            PrintMode::Lines(lines) => lines.finish_with(document, extras),
        }
    }

    fn select(&self, document: &Document, extras: &Extras) -> (Document, Extras) {
        let (mut document, mut extras) = (document.clone(), extras.clone());
        self.only.apply(&mut document, &mut extras);
        // These formats cannot mark a peer as gone, so they include gone peers only if `--status`
        // selects them.
        let is_flat =
            matches!(self.how, PrintMode::AtEnd(Format::Tsv | Format::Dot | Format::Graphml, _));
        if is_flat && !self.only.status.is_empty() {
            document.peers.extend(extras.absence.iter().flat_map(|it| it.as_peers()).cloned());
        }
        (document, extras)
    }
}

/// Writes all of `document`.
fn render(
    format: Format,
    document: &Document,
    extras: &Extras,
    layout: (Detail, Option<usize>),
    out: &mut impl Write,
) -> io::Result<()> {
    match format {
        Format::Table => table::render(document, extras, layout, out),
        Format::Tsv => tsv::render_with(document, extras, out),
        Format::Json => json::render_with(document, extras, out),
        Format::Jsonl => jsonl::render_with(document, extras, out),
        Format::Dot => dot::render_with(document, extras, out),
        Format::Graphml => graphml::render_with(document, extras, out),
        Format::Svg => svg::render_with(document, extras, out),
    }?;
    out.flush()
}
