//! Text tables with automatically sized columns and right-aligned numbers.
//!
//! This does not use `comfy-table`, which cannot make a cell span columns. A library does only the measuring
//! and padding.

use console::{Alignment, measure_text_width, pad_str};

use super::{Tone, printable};

/// A column: its heading, and whether it holds numbers.
#[derive(Clone, Copy)]
pub struct Column {
    heading: &'static str,
    numbers: bool,
}

/// Creates a left-aligned column for text.
pub const fn left(heading: &'static str) -> Column {
    Column { heading, numbers: false }
}

/// Creates a right-aligned column for numbers.
pub const fn right(heading: &'static str) -> Column {
    Column { heading, numbers: true }
}

/// A cell of a table.
#[derive(Clone, Debug, Default)]
pub struct Cell {
    text: String,
    tone: Tone,
}

impl Cell {
    /// Creates a cell with a colour. Control characters in the text are escaped.
    pub fn new(text: impl ToString, tone: Tone) -> Self {
        Self { text: printable(text.to_string()), tone }
    }

    /// The cell's colour.
    pub fn tone(&self) -> Tone {
        self.tone
    }
}

impl<T: ToString> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::new(text, Tone::Plain)
    }
}

/// A text table. If a row has fewer cells than there are columns, its last cell spans the remaining
/// columns.
pub struct Table<const N: usize> {
    columns: [Column; N],
    rows: Vec<Vec<Cell>>,
}

impl<const N: usize> Table<N> {
    /// Creates a table without rows.
    pub fn new(columns: [Column; N]) -> Self {
        Self { columns, rows: Vec::new() }
    }

    /// Adds a row.
    pub fn row(&mut self, cells: [Cell; N]) {
        self.rows.push(cells.into());
    }

    /// Adds a row in which the last cell spans the remaining columns.
    pub fn remark(&mut self, cells: Vec<Cell>) {
        assert!(cells.len() < N, "{} cells are a row of {N} columns", cells.len());
        self.rows.push(cells);
    }

    /// Renders the table, without a final newline.
    pub fn text(&self, colours: bool) -> String {
        let headings: Vec<Cell> =
            self.columns.iter().map(|column| Cell::new(column.heading, Tone::Strong)).collect();
        let widths = self.widths();
        let lines = std::iter::once(&headings).chain(&self.rows);
        let lines: Vec<String> = lines.map(|cells| self.line(cells, &widths, colours)).collect();
        lines.join("\n")
    }

    fn widths(&self) -> [usize; N] {
        std::array::from_fn(|at| {
            let is_remark = |row: &Vec<Cell>| row.len() < N && at + 1 == row.len();
            let cells =
                self.rows.iter().filter(|row| !is_remark(row)).filter_map(|row| row.get(at));
            let widths = cells.map(|cell| measure_text_width(&cell.text));
            widths.max().unwrap_or(0).max(self.columns[at].heading.len())
        })
    }

    fn line(&self, cells: &[Cell], widths: &[usize; N], colours: bool) -> String {
        let padded = cells.iter().enumerate().map(|(at, cell)| {
            let is_number = self.columns[at].numbers && cells.len() == N;
            let side = if is_number { Alignment::Right } else { Alignment::Left };
            pad_str(&cell.tone.paint(&cell.text, colours), widths[at], side, None).into_owned()
        });
        Vec::from_iter(padded).join("  ").trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Table<3> {
        let mut table = Table::new([left("node"), left("role"), right("term")]);
        table.row(["n1".into(), Cell::new("leader", Tone::Good), 12_345.into()]);
        table.remark(vec!["n2".into(), "no answer from 127.0.0.1:8081".into()]);
        table
    }

    #[test]
    fn column_widths_fit_the_cells_and_ignore_remarks() {
        let expected =
            "node  role     term\nn1    leader  12345\nn2    no answer from 127.0.0.1:8081";
        assert_eq!(example().text(false), expected);
    }

    #[test]
    fn wide_characters_and_escapes_are_aligned() {
        let mut table = Table::new([left("name"), right("n"), left("note")]);
        table.row(["日本語".into(), 1.into(), "".into()]);
        table.row(["a\nb".into(), 22.into(), "x".into()]);
        assert_eq!(table.text(false), "name     n  note\n日本語   1\na\\nb    22  x");
    }

    /// Colours do not change the layout.
    #[test]
    fn colours_do_not_affect_alignment() {
        let painted = example().text(true);
        assert!(painted.contains("\x1b[32mleader\x1b[0m"), "{painted:?}");
        let mut plain = painted;
        for code in ["\x1b[0m", "\x1b[1m", "\x1b[32m"] {
            plain = plain.replace(code, "");
        }
        assert_eq!(plain, example().text(false));
    }
}
