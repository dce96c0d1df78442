//! Names the partitions that cannot be read or written.

use tidelog_client::admin::v1::{DescribeClusterResponse, UnavailablePartition};

use super::{HealthFinding, first_names};
use crate::FindingKind;

/// Adds names to the findings that count these partitions.
pub fn add_names(
    findings: &mut [HealthFinding],
    cluster: &DescribeClusterResponse,
    listed: &[UnavailablePartition],
) {
    for (kind, offline, total) in [
        (FindingKind::PartitionsOffline, true, cluster.offline),
        (FindingKind::UnderMinIsr, false, cluster.under_min_isr),
    ] {
        let Some(finding) = findings.iter_mut().find(|finding| finding.name == kind) else {
            continue;
        };
        let own = listed.iter().filter(|one| one.offline == offline);
        let names = own.map(|one| format!("{}-{}", one.topic, one.partition));
        if let Some(names) = first_names(names, total as usize) {
            finding.brief = format!("{} ({names})", finding.brief);
            finding.effect = format!("{} This affects {names}.", finding.effect);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::cluster;
    use super::super::{Figures, findings};
    use super::*;

    #[test]
    fn first_partitions_are_named_and_the_rest_counted() {
        let mut cluster = cluster();
        (cluster.offline, cluster.under_min_isr) = (300, 1);
        let mut listed = vec![UnavailablePartition::default(); 8];
        for (index, one) in (0..).zip(&mut listed) {
            (one.topic, one.partition, one.offline) = ("t".to_owned(), index, index < 7);
        }
        let mut found = findings(&cluster, &Figures::new());
        add_names(&mut found, &cluster, &[]);
        assert_eq!(found[0].brief, "300 partitions offline");
        add_names(&mut found, &cluster, &listed);
        assert_eq!(
            found[0].brief,
            "300 partitions offline (t-0, t-1, t-2, t-3, t-4 and 295 more)"
        );
        assert_eq!(found[1].brief, "1 partition under min.insync.replicas (t-7)");
    }
}
