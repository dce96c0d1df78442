//! A Markdown table that compares the results of two contenders.

use std::fmt;

/// A comparison table. Its rows are in the order in which they were first recorded.
pub(crate) struct Table {
    contenders: [&'static str; 2],
    lines: Vec<(String, [Vec<f64>; 2])>,
}

impl Table {
    pub(crate) fn new(contenders: [&'static str; 2]) -> Self {
        Self {
            contenders,
            lines: Vec::new(),
        }
    }

    pub(crate) fn note(&mut self, line: &str, contender: &str, figure: f64) {
        eprintln!("  {contender}: {line}: {}", RoundedNumber(figure));
        let known = self.lines.iter().position(|(known, _)| known == line);
        let at = known.unwrap_or_else(|| {
            self.lines.push((line.to_owned(), Default::default()));
            self.lines.len() - 1
        });
        let figures = &mut self.lines[at].1[usize::from(contender != self.contenders[0])];
        figures.push(figure);
        figures.sort_by(f64::total_cmp);
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] = self.contenders;
        writeln!(f, "medians (least to most)\n")?;
        writeln!(f, "| | {first} | {second} | ratio |\n| --- | --- | --- | --- |")?;
        let median = |figures: &[f64]| figures.get(figures.len() / 2).copied();
        for (line, both) in &self.lines {
            write!(f, "| {line} |")?;
            for figures in both {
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
            match median(&both[0]).zip(median(&both[1])) {
                Some((first, second)) => writeln!(f, " {:.2} |", first / second)?,
                None => writeln!(f, " |")?,
            }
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
