//! Prints the results as a Markdown table.

use crate::pace::percentile;

pub(super) const HEAD: &str =
    "| measure | figure | compared with | ratio | aim | |\n| --- | --- | --- | --- | --- | --- |";

#[derive(Clone, Copy)]
pub(super) enum Aim {
    AtLeast(f64),
    AtMost(f64),
}

/// Prints the ratio of two medians, and whether it meets its aim.
pub(super) fn compare((name, figures): (&str, &[f64]), (other, others): (&str, &[f64]), aim: Aim) {
    let ratio = percentile(figures, 50) / percentile(others, 50);
    let (aim, is_met) = match aim {
        Aim::AtLeast(least) => (format!("≥ {least}"), ratio >= least),
        Aim::AtMost(most) => (format!("≤ {most}"), ratio <= most),
    };
    let verdict = if is_met { "met" } else { "missed" };
    println!(
        "| {name} | {} | {other}: {} | {} | {aim} | {verdict} |",
        spread(figures),
        spread(others),
        rounded(ratio)
    );
}

/// Prints a figure that has no aim.
pub(super) fn note(name: &str, figures: &[f64]) {
    println!("| {name} | {} | | | | |", spread(figures));
}

fn spread(figures: &[f64]) -> String {
    let [least, median, most] = [0, 50, 99].map(|percent| rounded(percentile(figures, percent)));
    if least == most {
        median
    } else {
        format!("{median} ({least} to {most})")
    }
}

/// Keeps three significant digits.
fn rounded(figure: f64) -> String {
    let decimals = if figure.fract() == 0.0 {
        0
    } else {
        (2.0 - figure.log10().floor()).max(0.0) as usize
    };
    format!("{figure:.decimals$}")
}
