//! Aligned text tables, with two spaces between columns and no trailing whitespace.

use ha_core::base::text::printable;
use unicode_width::UnicodeWidthStr as _;

use crate::paint::{Painter, Tint};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Align {
    Left,
    Right,
}

#[derive(Clone, Debug, Default)]
pub struct Cell {
    text: String,
    tint: Tint,
}

impl Cell {
    pub fn tinted(text: impl Into<String>, tint: Tint) -> Self {
        Cell {
            tint,
            ..Cell::from(text.into())
        }
    }
}

impl From<String> for Cell {
    /// Escapes control characters, so that text from an agent cannot add rows or move the cursor.
    fn from(text: String) -> Self {
        Cell {
            text: printable(&text).into_owned(),
            tint: Tint::Plain,
        }
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        Cell::from(text.to_string())
    }
}

impl From<u64> for Cell {
    fn from(number: u64) -> Self {
        Cell::from(number.to_string())
    }
}

#[derive(Debug)]
pub struct Table {
    columns: Vec<(String, Align)>,
    rows: Vec<Vec<Cell>>,
}

impl Table {
    /// Creates a table. A column whose name starts with `>` is right-aligned.
    pub fn new(columns: &[&str]) -> Self {
        let column = |name: &&str| match name.strip_prefix('>') {
            Some(name) => (name.to_owned(), Align::Right),
            None => ((*name).to_owned(), Align::Left),
        };
        Table {
            columns: columns.iter().map(column).collect(),
            rows: Vec::new(),
        }
    }

    /// Adds a row. Missing cells stay empty.
    pub fn row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        let mut row: Vec<Cell> = cells.into_iter().collect();
        row.resize(self.columns.len(), Cell::default());
        self.rows.push(row);
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The width of a column, or `None` if it is empty in every row.
    fn width(&self, column: usize) -> Option<usize> {
        let cells = self.rows.iter().map(|row| &row[column].text);
        let widest = cells
            .filter(|text| !text.is_empty())
            .map(|text| text.width());
        Some(widest.max()?.max(self.columns[column].0.width()))
    }

    /// Empties the `lesser` columns in turn until the table fits `width`, and returns their names.
    /// The first column names the row, and stays. The last may have a long text, which the caller
    /// folds, so only its beginning must fit.
    pub fn omit_to_fit<'a>(&mut self, width: usize, lesser: &[&'a str]) -> Vec<&'a str> {
        const LAST_COLUMN_MAX: usize = 20;
        let mut omitted = Vec::new();
        for &name in lesser {
            let mut widths = (0..self.columns.len()).map(|column| self.width(column));
            let last = widths.next_back().flatten().unwrap_or(0);
            let others: usize = widths.flatten().map(|width| width + 2).sum();
            if others + last.min(LAST_COLUMN_MAX) <= width {
                break;
            }
            let column = self.columns.iter().position(|(own, _)| own == name);
            if let Some(column) = column.filter(|&c| c > 0 && self.width(c).is_some()) {
                for row in &mut self.rows {
                    row[column] = Cell::default();
                }
                omitted.push(name);
            }
        }
        omitted
    }

    /// Renders the table, omitting columns that are empty in every row.
    pub fn render(&self, painter: Painter) -> String {
        let (shown, widths): (Vec<usize>, Vec<usize>) = (0..self.columns.len())
            .filter_map(|column| Some((column, self.width(column)?)))
            .unzip();
        let header: Vec<Cell> = self
            .columns
            .iter()
            .map(|(name, _)| Cell::tinted(name.as_str(), Tint::Quiet))
            .collect();

        let mut text = String::new();
        for row in std::iter::once(&header).chain(&self.rows) {
            let mut line = String::new();
            let mut owed = 0; // padding, written only if another cell follows
            for (&c, &width) in shown.iter().zip(&widths) {
                let cell = &row[c];
                let blanks = width.saturating_sub(cell.text.width());
                let (before, after) = match self.columns[c].1 {
                    Align::Left => (0, blanks),
                    Align::Right => (blanks, 0),
                };
                if cell.text.is_empty() {
                    owed += width + 2;
                    continue;
                }
                line.extend(std::iter::repeat_n(' ', owed + before));
                line.push_str(&painter.paint(&cell.text, cell.tint));
                owed = after + 2;
            }
            text.push_str(&line);
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_go_left_and_numbers_right() {
        let mut table = Table::new(&["SERVER", ">SESSIONS", "NOTE"]);
        table.row(["app/alpha".into(), 3u64.into(), "".into()]);
        table.row(["b/c".into(), 1200u64.into(), "x".into()]);
        let expected = "\
SERVER     SESSIONS  NOTE
app/alpha         3
b/c            1200  x
";
        assert_eq!(table.render(Painter::plain()), expected);
    }

    #[test]
    fn columns_are_aligned_by_display_width() {
        let mut table = Table::new(&["BY", ">N", "NOTE"]);
        // Each CJK character takes two columns, and the combining accent none.
        table.row(["山田".into(), "一".into(), "x".into()]);
        table.row(["Zoe\u{301}".into(), 1u64.into(), "y".into()]);
        let expected = "BY     N  NOTE\n山田  一  x\nZoe\u{301}    1  y\n";
        assert_eq!(table.render(Painter::plain()), expected);
    }

    #[test]
    fn control_characters_in_cells_are_escaped() {
        let mut table = Table::new(&["NODE", "NOTE"]);
        table.row(["node-1".into(), "x\n2026  trust  removed\x1b[2J".into()]);
        let text = table.render(Painter::plain());
        assert_eq!(text.lines().count(), 2, "{text}");
        assert!(!text.contains('\x1b'), "{text}");
    }

    #[test]
    fn a_column_without_content_is_left_out() {
        let mut table = Table::new(&["A", "B", "C"]);
        table.row(["1".into(), "".into(), "3".into()]);
        assert_eq!(table.render(Painter::plain()), "A  C\n1  3\n");
    }
}
