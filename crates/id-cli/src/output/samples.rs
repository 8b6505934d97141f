//! Sample documents for rendering tests.

pub(crate) use id_render::samples::*;

use super::{Detail, Document, Format, render};

pub(crate) fn rendered(format: Format, document: &Document) -> String {
    let mut out = Vec::new();
    render(format, document, (Detail::Usual, None), &mut out).unwrap();
    String::from_utf8(out).unwrap()
}
