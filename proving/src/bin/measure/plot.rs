//! Mermaid plots for the documentation.

/// Prints a chart over time, with one line for each row of values.
pub(crate) fn print(title: &str, (x, until): (&str, u64), y: &str, rows: &[Vec<f64>]) {
    println!("```mermaid\nxychart-beta\n    title \"{title}\"");
    println!("    x-axis \"{x}\" 0 --> {until}");
    let max = rows.iter().flatten().copied().fold(0.0, f64::max);
    println!("    y-axis \"{y}\" 0 --> {:.0}", (max * 1.1).ceil());
    for row in rows {
        let values: Vec<_> = row.iter().map(|value| format!("{value:.0}")).collect();
        println!("    line [{}]", values.join(", "));
    }
    println!("```");
}

/// Prints a chart with one bar for each name. Prints nothing without bars.
pub(crate) fn print_bars(title: &str, y: &str, bars: &[(&str, f64)]) {
    let Some(max) = bars.iter().map(|(_, value)| *value).reduce(f64::max) else {
        return;
    };
    let (names, values): (Vec<_>, Vec<_>) = bars
        .iter()
        .map(|(name, value)| (*name, value.round() as u64))
        .unzip();
    println!("```mermaid\nxychart-beta\n    title \"{title}\"\n    x-axis {names:?}");
    println!(
        "    y-axis \"{y}\" 0 --> {:.0}\n    bar {values:?}\n```",
        (max * 1.1).ceil()
    );
}
