//! Aligned text tables, with two spaces between columns and no trailing whitespace.
//!
//! A table that is too wide loses no text. Its last column is folded, or the columns that do not
//! fit follow below each row as `NAME: value`. Table libraries lack that layout.

use ha_core::base::text::printable;
use unicode_width::UnicodeWidthStr as _;

use crate::fold::fold_line;
use crate::paint::{Painter, Tint};

/// The last column is folded only if it can have this width.
const FOLDED_WIDTH_MIN: usize = 20;
/// Sets the cells below a row apart from the next row.
const INDENT: &str = "    ";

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
    /// The first column names the row, and stays. The last may have a long text, which is
    /// folded, so only its beginning must fit.
    pub fn omit_to_fit<'a>(&mut self, width: usize, lesser: &[&'a str]) -> Vec<&'a str> {
        let mut omitted = Vec::new();
        for &name in lesser {
            let mut widths = (0..self.columns.len()).map(|column| self.width(column));
            let last = widths.next_back().flatten().unwrap_or(0);
            let others: usize = widths.flatten().map(|width| width + 2).sum();
            if others + last.min(FOLDED_WIDTH_MIN) <= width {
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

    /// Renders the table within `width`, omitting columns that are empty in every row.
    pub fn render(&self, painter: Painter, width: usize) -> String {
        let slots = self.layout(width);
        let first_below = slots.last().map_or(0, |slot| slot.column + 1);
        let header: Vec<Cell> = self
            .columns
            .iter()
            .map(|(name, _)| Cell::tinted(name.as_str(), Tint::Quiet))
            .collect();
        let mut lines = vec![self.aligned(&header, &slots, painter)];
        for row in &self.rows {
            lines.push(self.aligned(row, &slots, painter));
            lines.extend(self.labelled(row, first_below, painter, width));
        }
        lines.join("\n") + "\n"
    }

    /// The leading columns that fit side by side. The first is always among them.
    fn layout(&self, width: usize) -> Vec<Slot> {
        let mut columns = (0..self.columns.len())
            .filter_map(|column| Some((column, self.width(column)?)))
            .peekable();
        let mut slots = Vec::new();
        let mut start = 0;
        while let Some((column, wanted)) = columns.next() {
            let room = width.saturating_sub(start);
            let is_foldable = columns.peek().is_none()
                && room >= FOLDED_WIDTH_MIN
                && self.folds_into(column, room);
            if wanted > room && !is_foldable && !slots.is_empty() {
                break;
            }
            slots.push(Slot {
                column,
                start,
                width: wanted.min(room),
            });
            start += wanted + 2;
        }
        slots
    }

    /// Whether each word and command of a column fits `width`.
    fn folds_into(&self, column: usize, width: usize) -> bool {
        let (name, _) = &self.columns[column];
        let mut texts = self.rows.iter().map(|row| &row[column].text).chain([name]);
        texts.all(|text| {
            fold_line(text, width, "")
                .lines()
                .all(|line| line.width() <= width)
        })
    }

    fn aligned(&self, row: &[Cell], slots: &[Slot], painter: Painter) -> String {
        let mut line = String::new();
        let mut end = 0;
        for slot in slots {
            let cell = &row[slot.column];
            if cell.text.is_empty() {
                continue;
            }
            let start = match self.columns[slot.column].1 {
                Align::Left => slot.start,
                Align::Right => slot.start + slot.width.saturating_sub(cell.text.width()),
            };
            let mut text = cell.text.clone();
            if text.width() > slot.width {
                text = fold_line(&text, slot.width, "").replace('\n', &format!("\n{:start$}", ""));
            }
            line.extend(std::iter::repeat_n(' ', start - end));
            line.push_str(&painter.paint(&text, cell.tint));
            end = start + cell.text.width();
        }
        line
    }

    /// The lines with the cells from the column `first` on, each after its column's name.
    fn labelled(&self, row: &[Cell], first: usize, painter: Painter, width: usize) -> Vec<String> {
        let cells = self.columns.iter().zip(row).skip(first);
        let mut lines: Vec<String> = Vec::new();
        let mut end = 0;
        for ((name, _), cell) in cells.filter(|(_, cell)| !cell.text.is_empty()) {
            let label = painter.paint(&format!("{name}:"), Tint::Quiet);
            let pair = format!("{label} {}", painter.paint(&cell.text, cell.tint));
            let length = name.width() + 2 + cell.text.width();
            end += 2 + length;
            match lines.last_mut() {
                Some(line) if end <= width => line.extend(["  ", pair.as_str()]),
                _ => {
                    lines.push(fold_line(&format!("{INDENT}{pair}"), width, INDENT));
                    end = INDENT.len() + length;
                }
            }
        }
        lines
    }
}

/// The place of a column in the lines of a table.
struct Slot {
    column: usize,
    start: usize,
    width: usize,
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
        assert_eq!(table.render(Painter::plain(), usize::MAX), expected);
    }

    #[test]
    fn columns_are_aligned_by_display_width() {
        let mut table = Table::new(&["BY", ">N", "NOTE"]);
        // Each CJK character takes two columns, and the combining accent none.
        table.row(["山田".into(), "一".into(), "x".into()]);
        table.row(["Zoe\u{301}".into(), 1u64.into(), "y".into()]);
        let expected = "BY     N  NOTE\n山田  一  x\nZoe\u{301}    1  y\n";
        assert_eq!(table.render(Painter::plain(), usize::MAX), expected);
    }

    #[test]
    fn control_characters_in_cells_are_escaped() {
        let mut table = Table::new(&["NODE", "NOTE"]);
        table.row(["node-1".into(), "x\n2026  trust  removed\x1b[2J".into()]);
        let text = table.render(Painter::plain(), usize::MAX);
        assert_eq!(text.lines().count(), 2, "{text}");
        assert!(!text.contains('\x1b'), "{text}");
    }

    #[test]
    fn a_narrow_table_keeps_every_cell() {
        let mut table = Table::new(&["SERVER", "ADDRESS", "NOTE"]);
        table.row(
            [
                "Phoenix on node-2",
                "10.0.0.2:50809",
                "the connection was refused",
            ]
            .map(Cell::from),
        );
        let folded = "\
SERVER             ADDRESS         NOTE
Phoenix on node-2  10.0.0.2:50809  the connection was
                                   refused
";
        assert_eq!(table.render(Painter::plain(), 55), folded);
        let below = "\
SERVER
Phoenix on node-2
    ADDRESS: 10.0.0.2:50809
    NOTE: the connection was
    refused
";
        assert_eq!(table.render(Painter::plain(), 30), below);
    }

    #[test]
    fn a_column_without_content_is_left_out() {
        let mut table = Table::new(&["A", "B", "C"]);
        table.row(["1".into(), "".into(), "3".into()]);
        assert_eq!(table.render(Painter::plain(), usize::MAX), "A  C\n1  3\n");
    }
}
