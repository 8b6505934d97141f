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
use id_render::{Document, Header, Row, Tool, dot, graphml, json, jsonl, svg, tsv};

pub(crate) use self::table::Detail;
use crate::filter::PeerFilter;

/// The `tool` field of JSON documents.
pub(crate) const TOOL: Tool = Tool::new(env!("CARGO_PKG_NAME"), env!("CARGO_PKG_VERSION"));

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
        let peer = Row::crawled(peer);
        if self.only.is_of(&peer) { lines.peer(&peer) } else { Ok(()) }
    }

    /// Returns a note on the gone peers that [`Self::finish`] only counts.
    pub(crate) fn hidden_note(&self, document: &Document) -> Option<String> {
        let is_plain = matches!(self.how, PrintMode::AtEnd(Format::Table, _))
            && self.detail == Detail::Usual
            && self.only.status.is_empty();
        if !is_plain {
            return None;
        }
        if document.header.network.private {
            let churn = document.gone().iter().filter(|it| it.churn.is_some());
            return match churn.filter(|it| self.only.is_of(it)).count() {
                0 => None,
                1 => Some("1 ephemeral member has come and gone; -v lists it".to_owned()),
                n => Some(format!("{n} ephemeral members have come and gone; -v lists them")),
            };
        }
        let n_gone = document.gone().len();
        // The peers that an incomplete list misses may well be running.
        (self.only == PeerFilter::default()
            && document.crawl.complete
            && n_gone > MAX_GONE_STRANGERS)
            .then(|| format!("{n_gone} nodes have come and gone; -v lists them"))
    }

    /// Prints the rest.
    pub(crate) fn finish(self, document: &Document) -> io::Result<()> {
        let hides_gone = self.hidden_note(document).is_some();
        let some = (self.only != PeerFilter::default() || hides_gone).then(|| {
            let mut some = self.select(document);
            if hides_gone && let Some(gone) = &mut some.gone {
                gone.retain(|it| document.header.network.private && it.churn.is_none());
            }
            some
        });
        let document = some.as_ref().unwrap_or(document);
        match self.how {
            PrintMode::AtEnd(format, out) => {
                render(format, document, (self.detail, self.max_width), &mut BufWriter::new(out))
            }
            PrintMode::Lines(lines) => lines.finish(document),
        }
    }

    fn select(&self, document: &Document) -> Document {
        let mut document = document.clone();
        self.only.apply(&mut document);
        // These formats cannot mark a peer as gone, so they include gone peers only if `--status`
        // selects them.
        let is_flat =
            matches!(self.how, PrintMode::AtEnd(Format::Tsv | Format::Dot | Format::Graphml, _));
        if is_flat && !self.only.status.is_empty() {
            let gone = document.gone.take().into_iter().flatten();
            document.peers.extend(gone.map(|it| Row { tags: None, ..it }));
        }
        document
    }
}

/// Writes all of `document`.
fn render(
    format: Format,
    document: &Document,
    layout: (Detail, Option<usize>),
    out: &mut impl Write,
) -> io::Result<()> {
    match format {
        Format::Table => table::render(document, layout, out),
        Format::Tsv => tsv::render(document, out),
        Format::Json => json::render(document, out),
        Format::Jsonl => jsonl::render(document, out),
        Format::Dot => dot::render(document, out),
        Format::Graphml => graphml::render(document, out),
        Format::Svg => svg::render(document, out),
    }?;
    out.flush()
}
