//! Divides a sorted page between the coordinators that have its entries.

/// Returns the number of entries to ask each coordinator for. Names are spread by their hash, so a
/// little more than an equal part usually fills the page.
pub(crate) fn part_of_page(size: usize, coordinators: usize) -> usize {
    let equal = size / coordinators.max(1);
    equal.saturating_add(equal / 2 + 16).min(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_costs_less_than_twice_its_entries() {
        assert!((1_000..2_000).contains(&(16 * part_of_page(1_000, 16))));
        assert_eq!([1, usize::MAX].map(|size| part_of_page(size, 0)), [1, usize::MAX]);
    }
}
