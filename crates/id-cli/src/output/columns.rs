//! A table without borders, which can be fitted to a terminal without breaking a word.

use std::ops::Range;

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use unicode_width::UnicodeWidthStr;

use crate::wrap;

/// Number of spaces between two columns, and before the continuation lines of a row.
const GAP: usize = 2;

/// Renders a table with one line per row.
pub(crate) fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    Grid::new(header, rows).text(None)
}

/// The cells of a table.
#[derive(Debug)]
pub(crate) struct Grid {
    /// The header, and then the rows.
    rows: Vec<Vec<String>>,
    /// The indices of the right-aligned columns.
    pub(crate) numbers: Vec<usize>,
}

impl Grid {
    pub(crate) fn new(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> Self {
        let header = header.iter().map(|it| (*it).to_owned()).collect();
        Self { rows: [header].into_iter().chain(rows).collect(), numbers: Vec::new() }
    }

    /// Returns the width of the table, with one line per row.
    pub(crate) fn width(&self) -> usize {
        self.widths().iter().map(|it| it + GAP).sum::<usize>() - GAP
    }

    /// Renders the table. Columns that don't fit into `max_width` move to indented continuation
    /// lines. A continuation line is omitted if all its cells are empty (`-`).
    pub(crate) fn text(&self, max_width: Option<usize>) -> String {
        let (max_width, mut text) = (max_width.unwrap_or(usize::MAX), String::new());
        let bands = self.bands(max_width, GAP);
        let lines: Vec<Vec<_>> =
            bands.iter().map(|it| self.aligned(it.0.clone()).lines().collect()).collect();
        for (at, row) in self.rows.iter().enumerate() {
            for ((columns, last_start), lines) in bands.iter().zip(&lines) {
                let is_first = columns.start == 0;
                if is_first || row.iter().take(columns.end).skip(columns.start).any(|it| it != "-")
                {
                    let line = " ".repeat(if is_first { 0 } else { GAP }) + lines[at].trim_end();
                    text += &wrap::lines(words(&line), *last_start, max_width);
                    text += "\n";
                }
            }
        }
        text
    }

    /// Splits the table into several tables of at most `max_width`, and renders them one below the
    /// other. Each repeats the first column.
    pub(crate) fn stacked(&self, max_width: usize) -> String {
        let part = |(band, _): (Range<usize>, usize)| {
            let columns: Vec<_> = [0].into_iter().chain(band.filter(|at| *at > 0)).collect();
            let cells = |row: &Vec<String>| columns.iter().map(|at| row[*at].clone()).collect();
            let numbers = (0..columns.len()).filter(|at| self.numbers.contains(&columns[*at]));
            Self { rows: self.rows.iter().map(cells).collect(), numbers: numbers.collect() }
        };
        let parts = self.bands(max_width, self.widths()[0] + GAP).into_iter().map(part);
        parts.map(|it| it.text(Some(max_width))).collect::<Vec<_>>().join("\n")
    }

    /// Splits the columns into groups that each fit on one line. Returns each group's columns, and
    /// the offset at which its last column starts. All lines but the first start at `indent`.
    fn bands(&self, max_width: usize, indent: usize) -> Vec<(Range<usize>, usize)> {
        /// Minimum width in which the last column wraps, instead of moving to a new line. Origin:
        /// this fits a tag, or two words.
        const MIN_ROOM: usize = 12;
        let (widths, mut bands, mut start) = (self.widths(), vec![(0..0, 0)], 0);
        for (at, width) in widths.iter().enumerate() {
            let cells = self.rows.iter().filter_map(|row| row.get(at));
            let needed = match at + 1 == widths.len() {
                true => {
                    let words = cells.flat_map(|it| words(it)).map(|it| it.trim_end().width());
                    words.fold(MIN_ROOM, usize::max).min(*width)
                }
                false => *width,
            };
            if at > 0 && start + needed > max_width {
                start = indent;
                bands.push((at..at, start));
            }
            let (columns, last_start) = bands.last_mut().expect("there is a first band");
            (columns.end, *last_start) = (at + 1, start);
            start += width + GAP;
        }
        bands
    }

    fn widths(&self) -> Vec<usize> {
        let width =
            |at| self.rows.iter().filter_map(|row| row.get(at)).map(|it: &String| it.width()).max();
        (0..self.rows[0].len()).map(|at| width(at).unwrap_or(0)).collect()
    }

    fn aligned(&self, columns: Range<usize>) -> Table {
        let mut table = Table::new();
        let cell = |row: &Vec<String>, at| row.get(at).cloned().unwrap_or_default();
        let cells = |row| columns.clone().map(|at| cell(row, at)).collect::<Vec<String>>();
        table
            .load_style(presets::NOTHING)
            .set_content_arrangement(ContentArrangement::Disabled)
            .add_rows(self.rows.iter().map(cells));
        for (at, column) in columns.zip(table.column_iter_mut()) {
            column.set_padding((0, GAP as u16));
            if self.numbers.contains(&at) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table
    }
}

/// Splits a line where it may break: between words, and between tags.
fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split_inclusive([' ', ','])
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn sorted_words(text: &str) -> Vec<&str> {
        let mut words: Vec<_> = text.split([' ', ',', '\n']).filter(|it| !it.is_empty()).collect();
        words.sort_unstable();
        words
    }

    #[test]
    fn stacked_tables_repeat_the_first_column() {
        let row = ["attic", "192.168.1.21", "direct"].map(str::to_owned).to_vec();
        let grid = Grid::new(&["NAME", "ADDRESS", "PATH"], [row]);
        assert_eq!(
            grid.stacked(20),
            "NAME   ADDRESS\nattic  192.168.1.21\n\nNAME   PATH\nattic  direct\n"
        );
        assert_eq!(grid.stacked(80), grid.text(None));
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let grid = Grid::new(&["NAME", "PATH"], [vec!["東京駅".to_owned(), "direct".to_owned()]]);
        assert_eq!(grid.width(), 14);
        assert_eq!(grid.text(Some(14)), "NAME    PATH\n東京駅  direct\n");
        assert_eq!(grid.text(Some(13)), "NAME\n  PATH\n東京駅\n  direct\n");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn fitted_table_has_every_word_whole(
            rows in vec(vec("[a-z]{1,24}([ ,][a-z]{1,24}){0,4}", 5), 0..4),
            width in 30..130_usize,
        ) {
            let grid = Grid::new(&["A", "B", "C", "D", "E"], rows);
            let (plain, fitted) = (grid.text(None), grid.text(Some(width)));
            prop_assert!(fitted.lines().all(|line| line.len() <= width), "{fitted}");
            prop_assert_eq!(sorted_words(&fitted), sorted_words(&plain));
            prop_assert!(grid.width() > width || fitted == plain);
        }
    }
}
