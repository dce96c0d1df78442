# shellcheck shell=sh
# Fails while a replica is out of sync, because Kubernetes would restart another broker beside it.
# A cluster that does not answer has nothing left to lose, and may need the upgrade.
status=$(tidelog cluster status -o json) || exit 0
echo "$status" | grep -Eq '"under_replicated": *[1-9]' || exit 0
echo "the upgrade would restart a broker while another is down or behind:"
tidelog cluster status
echo "Wait until that broker is back. If it needs this upgrade, pass --no-hooks."
exit 1
