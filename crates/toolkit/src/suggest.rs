//! Finds the name that was probably meant.

/// Returns the name most similar to `wanted`, ignoring case. A name qualifies only if at most about
/// one letter in three differs.
pub fn near<'a>(wanted: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wanted = wanted.to_lowercase();
    let length = wanted.chars().count();
    let max_distance = (length / 3).clamp(1, 3);
    names
        .into_iter()
        // Skip names whose length differs too much from that of `wanted`.
        .filter(|name| name.chars().count().abs_diff(length) <= max_distance)
        .map(|name| (strsim::osa_distance(&wanted, &name.to_lowercase()), name))
        .filter(|(distance, _)| *distance <= max_distance && *distance < length)
        .min()
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 5] = ["orders", "order-events", "payments", "Flights", "x"];

    #[test]
    fn typo_is_near_but_different_word_is_not() {
        let suggestion = |wanted| near(wanted, NAMES);
        assert_eq!(suggestion("ordrs"), Some("orders"), "a letter is missing");
        assert_eq!(suggestion("orderss"), Some("orders"), "one is too many");
        assert_eq!(suggestion("oredrs"), Some("orders"), "two are swapped");
        assert_eq!(suggestion("flights"), Some("Flights"), "the case differs");
        assert_eq!(suggestion("paymnets"), Some("payments"));
        for other in ["delete-records", "inventory", "y", "", "orders-of-last-year"] {
            assert_eq!(suggestion(other), None, "{other}");
        }
    }

    #[test]
    fn nearest_name_wins_and_ties_sort_alphabetically() {
        assert_eq!(near("orderz", ["ordexz", "orders", "order"]), Some("order"));
        assert_eq!(near("abcdef", ["abcdez", "abcdey"]), Some("abcdey"));
    }
}
