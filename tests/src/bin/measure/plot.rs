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
