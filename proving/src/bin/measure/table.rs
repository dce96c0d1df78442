//! A Markdown table that compares the results of the first contender with those of the others.

use std::fmt;

/// A comparison table. Its rows are in the order in which they were first recorded.
pub(crate) struct Table {
    contenders: Vec<&'static str>,
    lines: Vec<(String, Vec<Vec<f64>>)>,
}

impl Table {
    pub(crate) fn new(contenders: impl IntoIterator<Item = &'static str>) -> Self {
        Self {
            contenders: contenders.into_iter().collect(),
            lines: Vec::new(),
        }
    }

    pub(crate) fn note(&mut self, line: &str, contender: &str, figure: f64) {
        eprintln!("  {contender}: {line}: {}", RoundedNumber(figure));
        let known = self.lines.iter().position(|(known, _)| known == line);
        let at = known.unwrap_or_else(|| {
            self.lines
                .push((line.to_owned(), vec![Vec::new(); self.contenders.len()]));
            self.lines.len() - 1
        });
        let column = self.contenders.iter().position(|known| *known == contender);
        let figures = &mut self.lines[at].1[column.expect("the table was made with this contender")];
        figures.push(figure);
        figures.sort_by(f64::total_cmp);
    }

    /// Returns the contenders that have figures in a line, each with its median.
    pub(crate) fn medians(&self, line: &str) -> Vec<(&'static str, f64)> {
        let columns = self
            .lines
            .iter()
            .filter(|(known, _)| known == line)
            .flat_map(|(_, columns)| columns);
        let named = self.contenders.iter().zip(columns);
        named
            .filter_map(|(name, figures)| Some((*name, median(figures)?)))
            .collect()
    }
}

fn median(sorted: &[f64]) -> Option<f64> {
    sorted.get(sorted.len() / 2).copied()
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ratios = match &self.contenders[..] {
            [_, _] => vec!["ratio".to_owned()],
            all => all
                .iter()
                .skip(1)
                .map(|other| format!("ratio to {other}"))
                .collect(),
        };
        let names = self.contenders.iter().copied();
        let heads: Vec<&str> = names.chain(ratios.iter().map(String::as_str)).collect();
        writeln!(f, "medians (least to most)\n")?;
        writeln!(
            f,
            "| | {} |\n| --- |{}",
            heads.join(" | "),
            " --- |".repeat(heads.len())
        )?;
        for (line, columns) in &self.lines {
            write!(f, "| {line} |")?;
            for figures in columns {
                if let (Some(middle), [least, .., most] | [least @ most]) = (median(figures), &figures[..]) {
                    write!(
                        f,
                        " {} ({} to {})",
                        RoundedNumber(middle),
                        RoundedNumber(*least),
                        RoundedNumber(*most)
                    )?;
                }
                write!(f, " |")?;
            }
            for other in &columns[1..] {
                match median(&columns[0]).zip(median(other)) {
                    Some((first, other)) => write!(f, " {:.2} |", first / other)?,
                    None => write!(f, " |")?,
                }
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

/// Displays a number with two or three significant digits.
struct RoundedNumber(f64);

impl fmt::Display for RoundedNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimals = usize::from(self.0 < 10.0) + usize::from(self.0 < 3.0);
        write!(f, "{:.decimals$}", self.0)
    }
}
