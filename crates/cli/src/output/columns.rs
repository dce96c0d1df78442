//! Borderless tables like those of kubectl and rpk, which work with `cut` and `grep`.

use anyhow::Result;
use comfy_table::{Table, presets};
use tidelog_types::Printable;

/// A table with a header. Without rows, only the header is shown.
pub(crate) struct Columns {
    table: Table,
}

impl Columns {
    /// Creates a table with the given column names.
    pub(crate) fn new(names: &[&str]) -> Self {
        let mut table = Table::new();
        table
            .load_style(presets::NOTHING)
            .set_header(names.iter().copied());
        Self { table }
    }

    /// Adds a row. Cells are escaped, because names chosen by clients may contain anything.
    pub(crate) fn row(&mut self, cells: impl Into<Vec<String>>) {
        let cells: Vec<String> = cells.into();
        self.table
            .add_row(cells.iter().map(|cell| Printable(cell).to_string()));
    }

    /// Renders the table as text.
    pub(crate) fn text(&self) -> String {
        let lines: Vec<String> = self.table.lines().map(|line| line.trim().to_owned()).collect();
        lines.join("\n")
    }

    /// Prints the table to standard output.
    pub(crate) fn print(&self) -> Result<()> {
        super::line(&self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_forge_a_row() {
        let mut columns = Columns::new(&["GROUP", "STATE"]);
        columns.row(["a\nbilling  stable\x1b[8m".to_owned(), "empty".to_owned()]);
        let text = columns.text();
        assert_eq!(text.lines().count(), 2, "{text}");
        assert!(text.contains("a\\nbilling  stable\\u{1b}[8m"), "{text}");
    }

    #[test]
    fn columns_are_aligned() {
        let mut columns = Columns::new(&["NAME", "N"]);
        columns.row(["flights".to_owned(), "3".to_owned()]);
        let text = columns.text();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0].split_whitespace().collect::<Vec<_>>(), ["NAME", "N"]);
        assert_eq!(
            lines[0].find('N').zip(lines[0].rfind('N')),
            lines[1].find('f').zip(lines[1].find('3'))
        );
    }
}
