//! Examples for every command's `--help`. A test parses each of them.

/// Returns the examples for a subcommand path, such as "topic create".
pub(super) fn examples(path: &str) -> Option<&'static str> {
    let found = EXAMPLES.iter().find(|(of, _)| *of == path);
    found.map(|(_, text)| *text)
}

const EXAMPLES: &[(&str, &str)] = &[
    (
        "server",
        "  tidelog server --config /etc/tidelog.toml
  tidelog server --node-id 1 --data-dir /var/lib/tidelog --cluster 1=10.0.0.1:7172,2=10.0.0.2:7172,3=10.0.0.3:7172 --listen 10.0.0.1:7171 --peer-listen 10.0.0.1:7172 --allow-open-network
  tidelog server --config /etc/tidelog.toml --check-config",
    ),
    (
        "cert",
        "  tidelog cert certs --broker 1=alpha --broker 2=beta --broker 3=gamma,10.0.0.3 --user admin
  tidelog cert certs
  tidelog cert --revoke certs/billing/tls.crt --certs certs/admin",
    ),
    (
        "dev",
        "  tidelog dev
  tidelog dev --brokers 1 --port 9171 --data-dir /tmp/tidelog-dev",
    ),
    (
        "console",
        "  tidelog console --bootstrap alpha:7171
  tidelog console --certs certs/admin --read-only --port 8080",
    ),
    (
        "topic create",
        "  tidelog topic create orders --partitions 6 --replication-factor 3
  tidelog topic create orders -p 6 -c max.message.bytes=4194304 --if-not-exists",
    ),
    (
        "topic list",
        "  tidelog topic list
  tidelog topic list --internal -o json
  tidelog topic list --deleted",
    ),
    (
        "topic describe",
        "  tidelog topic describe orders
  tidelog topic describe orders -o json",
    ),
    (
        "topic alter",
        "  tidelog topic alter orders --config min.insync.replicas=2
  tidelog topic alter orders --replication-factor 3
  tidelog topic alter orders --delete-config max.message.bytes --dry-run",
    ),
    (
        "topic move",
        "  tidelog topic move orders --partition 3 --to 1,2,4
  tidelog topic move orders -p 0 --to 4,2,3 -o json",
    ),
    (
        "topic trim",
        "  tidelog topic trim orders --to @2026-11-30 --dry-run
  tidelog topic trim orders --to -7d
  tidelog topic trim orders --partition 0 --to 42000 --yes",
    ),
    (
        "topic delete",
        "  tidelog topic delete orders
  tidelog topic delete orders payments --yes
  tidelog topic delete orders --now",
    ),
    (
        "topic restore",
        "  tidelog topic restore orders
  tidelog topic restore orders --as orders-old
  tidelog topic restore 67e55044-10b1-426f-9247-bb680e5fe0c8",
    ),
    (
        "topic add-partitions",
        "  tidelog topic add-partitions orders --to 12
  tidelog topic add-partitions orders --to 12 --dry-run",
    ),
    (
        "produce",
        "  printf 'ada\\torder placed\\n' | tidelog produce orders --key-delimiter '\\t'
  tidelog produce orders orders-1.txt orders-2.txt --compression zstd
  echo 'remind ada' | tidelog produce reminders --deliver-at +2h",
    ),
    (
        "consume",
        "  tidelog consume orders --from beginning --until-end -o json
  tidelog consume orders --group inventory
  tidelog consume orders --partition 0 --from -1h --format '%o %k %v\\n'",
    ),
    (
        "group list",
        "  tidelog group list
  tidelog group list -o json",
    ),
    (
        "group describe",
        "  tidelog group describe inventory
  tidelog group describe inventory -o wide",
    ),
    (
        "group lag",
        "  tidelog group lag
  tidelog group lag inventory payment -o wide",
    ),
    (
        "group reset-offsets",
        "  tidelog group reset-offsets inventory --to-datetime @2026-11-30T14:00Z
  tidelog group reset-offsets inventory --topic orders:0,1 --shift-by -100 --execute
  tidelog group reset-offsets inventory --to-latest --execute --allow-skip 1000",
    ),
    (
        "group delete",
        "  tidelog group delete inventory
  tidelog group delete inventory payment --yes",
    ),
    (
        "queue create",
        "  tidelog queue create jobs
  tidelog queue create payment --topic orders --lock 30s --attempts 5 --dead-letters payment-dead
  tidelog queue create mail --topic orders --from beginning --backoff 10s --ttl 1d",
    ),
    (
        "queue alter",
        "  tidelog queue alter payment --attempts 10 --backoff 1s
  tidelog queue alter payment --no-hold --delete-config share.delay.ms",
    ),
    (
        "queue list",
        "  tidelog queue list
  tidelog queue list --vhost shop
  tidelog queue list --topic orders -o json",
    ),
    (
        "queue vhosts",
        "  tidelog queue vhosts
  tidelog queue vhosts -o json",
    ),
    (
        "queue describe",
        "  tidelog queue describe payment
  tidelog queue describe payment -o wide",
    ),
    (
        "queue send",
        "  tidelog queue send jobs 'resize 1.png' 'resize 2.png'
  tidelog queue send jobs 'remind ada' --key ada --delay 2h --id reminder-7
  cat jobs.txt | tidelog queue send jobs",
    ),
    (
        "queue peek",
        "  tidelog queue peek jobs
  tidelog queue peek jobs --state acquired -n 1000 -o json",
    ),
    (
        "queue free-locks",
        "  tidelog queue free-locks jobs resizer-2
  tidelog queue free-locks jobs resizer-2 --yes -o json",
    ),
    (
        "queue work",
        "  tidelog queue work payment --workers 8 --exec ./charge
  tidelog queue work payment --until-empty --time-limit 5m --exec python3 -- charge.py --live",
    ),
    (
        "queue receive",
        "  tidelog queue receive payment
  tidelog queue receive payment -n 10 --wait 20s --lock 10m -o json",
    ),
    (
        "queue ack",
        "  tidelog queue ack RECEIPT
  tidelog queue ack RECEIPT --release --delay 5m
  tidelog queue ack RECEIPT --reject --reason 'card expired'",
    ),
    (
        "queue inspect",
        "  tidelog queue inspect payment 2:41
  tidelog queue inspect payment --id reminder-7
  tidelog queue inspect payment orders:2:41 -o json",
    ),
    (
        "queue dead-letters",
        "  tidelog queue dead-letters payment
  tidelog queue dead-letters payment -n 1000 -o json",
    ),
    (
        "queue redrive",
        "  tidelog queue redrive payment --dry-run
  tidelog queue redrive payment --reason 'timed out'
  tidelog queue redrive payment --vhost shop --from parking
  tidelog queue redrive payment 2:41 0:7 --discard",
    ),
    (
"queue take-over",
 "  tidelog queue take-over payment
  tidelog queue take-over payment --yes -o json"),
    (
        "queue purge",
        "  tidelog queue purge payment --dry-run
  tidelog queue purge payment --yes",
    ),
    (
        "queue delete",
        "  tidelog queue delete jobs --with-topic
  tidelog queue delete payment payment-dead --yes",
    ),
    (
        "policy list",
        "  tidelog policy list
  tidelog policy list --vhost shop -o json",
    ),
    (
        "policy set",
        "  tidelog policy set parking '^orders' dead-letter-exchange=failed --apply-to queues
  tidelog policy set cap '.*' max-length:=100000 overflow=reject-publish --vhost shop --operator",
    ),
    (
        "policy delete",
        "  tidelog policy delete parking
  tidelog policy delete cap --vhost shop --operator --yes",
    ),
    (
        "mirror check",
        "  tidelog mirror check --from kafka-1:9092
  tidelog mirror check --from kafka-1:9093 --from-config client.properties --from-certs kafka-certs",
    ),
    (
        "mirror run",
        "  tidelog mirror run old --from kafka-1:9092
  tidelog mirror run old --from kafka-1:9092 --topics 'orders.*' --rate 50MiB",
    ),
    ("mirror status", "  tidelog mirror status\n  tidelog mirror status old -o json"),
    (
        "mirror promote",
        "  tidelog mirror promote old --topics 'orders.*'
  tidelog mirror promote old --source-is-lost --yes",
    ),
    (
        "exchange list",
        "  tidelog exchange list
  tidelog exchange list --vhost shop -o json",
    ),
    (
        "exchange describe",
        "  tidelog exchange describe events
  tidelog exchange describe amq.topic --vhost shop -o wide",
    ),
    (
        "exchange create",
        "  tidelog exchange create events --type topic
  tidelog exchange create jobs --vhost shop --alternate unrouted
  tidelog exchange create later --type topic --delayed",
    ),
    (
        "exchange delete",
        "  tidelog exchange delete events
  tidelog exchange delete events jobs --if-unused --yes",
    ),
    (
        "exchange bind",
        "  tidelog exchange bind events mail --key 'order.*'
  tidelog exchange bind reports archive -H x-match=any -H format=pdf -H version:=2
  tidelog exchange bind events audit --to-exchange --key '#'",
    ),
    (
        "exchange unbind",
        "  tidelog exchange unbind events mail --key 'order.*'
  tidelog exchange unbind events audit --to-exchange --key '#'",
    ),
    (
        "exchange publish",
        "  tidelog exchange publish events 12.50 --key order.placed -P message_id=order-7
  tidelog exchange publish reports '{}' -H format=pdf -H version:=2 --vhost shop",
    ),
    (
        "exchange route",
        "  tidelog exchange route events order.placed
  tidelog exchange route reports -H format=pdf -H version:=2",
    ),
    (
        "exchange import",
        "  tidelog exchange import definitions.json --dry-run
  tidelog exchange import definitions.json --vhost shop --passwords passwords.txt --yes",
    ),
    (
        "exchange export",
        "  tidelog exchange export > definitions.json
  tidelog exchange export --vhost shop > shop.json",
    ),
("connection list", "  tidelog connection list
  tidelog connection list --of billing --protocol amqp -o wide"),
("connection close", "  tidelog connection close 2-481027733
  tidelog connection close --of billing --protocol amqp"),
    (
        "transaction list",
        "  tidelog transaction list --longer-than 5m
  tidelog transaction list --hanging -o json",
    ),
    (
        "transaction describe",
        "  tidelog transaction describe billing-1
  tidelog transaction describe billing-1 -o json",
    ),
    (
        "transaction abort",
        "  tidelog transaction abort billing-1
  tidelog transaction abort --hanging invoices-3",
    ),
    (
        "schema register",
        "  tidelog schema register orders-value order.avsc
  tidelog schema register orders-value proto/shop/order.proto -I proto",
    ),
    (
        "schema check",
        "  tidelog schema check orders-value order.avsc
  tidelog schema check orders-value order.json -o json",
    ),
    (
        "schema list",
        "  tidelog schema list
  tidelog schema list orders- --all -o json",
    ),
    (
        "schema show",
        "  tidelog schema show orders-value
  tidelog schema show orders-value 2
  tidelog schema show --id 7 -o json",
    ),
    (
        "schema delete",
        "  tidelog schema delete orders-value 2
  tidelog schema delete orders-value --permanent --yes",
    ),
    (
        "schema config",
        "  tidelog schema config orders-value --compatibility full_transitive
  tidelog schema config --mode readonly",
    ),
    (
        "schema export",
        "  tidelog schema export > schemas.json
  tidelog schema export -b old:7171 > old.json",
    ),
    (
        "schema import",
        "  tidelog schema import schemas.json
  tidelog schema import all.json --live live.json -o json",
    ),
    (
        "cluster status",
        "  tidelog cluster status
  tidelog cluster status --bootstrap 10.0.0.1:7171,10.0.0.2:7171 -o json",
    ),
    (
        "cluster balance",
        "  tidelog cluster balance --dry-run
  tidelog cluster balance --yes",
    ),
    (
        "cluster decommission",
        "  tidelog cluster decommission 2
  tidelog cluster decommission 1,2,3 --dry-run
  tidelog cluster decommission 2 --undo",
    ),
    (
        "cluster limits",
        "  tidelog cluster limits
  tidelog cluster limits -o wide",
    ),
    (
        "cluster voters",
        "  tidelog cluster voters
  tidelog cluster voters 1,2,4",
    ),
    (
        "cluster moves",
        "  tidelog cluster moves
  tidelog cluster moves --rate 20MiB --wait 1h
  tidelog cluster moves --cancel orders",
    ),
    (
        "cluster finalize",
        "  tidelog cluster finalize
  tidelog cluster finalize --bootstrap 10.0.0.1:7171,10.0.0.2:7171",
    ),
    (
        "cluster health",
        "  tidelog cluster health
  tidelog cluster health --local --http 127.0.0.1:7173",
    ),
    (
        "login",
        "  tidelog login --issuer https://id.example.com --client tidelog-cli
  tidelog login",
    ),
    (
        "logout",
        "  tidelog logout
  tidelog logout --bootstrap broker-1:7171",
    ),
    (
        "user create",
        "  tidelog user create billing
  tidelog user create billing --password-stdin
  tidelog user create ada --no-password",
    ),
    (
        "user password",
        "  tidelog user password billing
  tidelog user password billing --password-stdin",
    ),
    (
        "user root-vhost",
        "  tidelog user root-vhost billing root
  tidelog user root-vhost billing /",
    ),
    (
        "user delete",
        "  tidelog user delete billing
  tidelog user delete billing ada --yes",
    ),
    (
        "user list",
        "  tidelog user list
  tidelog user list -o json",
    ),
    (
        "user whoami",
        "  tidelog user whoami
  tidelog user whoami -o json",
    ),
    (
        "token create",
        "  tidelog token create billing
  tidelog token create billing --expires-in 30d --note 'nightly export'",
    ),
    (
        "token list",
        "  tidelog token list
  tidelog token list billing -o json",
    ),
    (
        "token revoke",
        "  tidelog token revoke 3f9c2a71d04be856
  tidelog token revoke 3f9c2a71d04be856 --yes",
    ),
    (
        "access-key create",
        "  tidelog access-key create billing > billing.env
  tidelog access-key create billing --expires-in 30d --note 'Celery workers'",
    ),
    (
        "access-key list",
        "  tidelog access-key list
  tidelog access-key list billing -o json",
    ),
    (
        "access-key revoke",
        "  tidelog access-key revoke TIDE3F9C2A71D04BE856
  tidelog access-key revoke TIDE3F9C2A71D04BE856 --yes",
    ),
    (
        "acl add",
        "  tidelog acl add billing write topic:orders
  tidelog acl add billing read 'topic:orders-*' group:billing
  tidelog acl add resizer read queue:jobs topic:jobs
  tidelog acl add ada describe,describe-configs 'topic:*' cluster
  tidelog acl add billing all topic:salaries --deny --host 10.0.0.0/8",
    ),
    (
        "acl remove",
        "  tidelog acl remove billing write topic:orders
  tidelog acl remove billing all topic:salaries --deny --host 10.0.0.0/8",
    ),
    (
        "acl list",
        "  tidelog acl list
  tidelog acl list billing -o json",
    ),
    (
        "acl refused",
        "  tidelog acl refused
  tidelog acl refused -o wide",
    ),
    (
        "quota set",
        "  tidelog quota set billing --produce 10MiB --fetch 50MiB
  tidelog quota set '*' --produce 1MiB",
    ),
    (
        "quota remove",
        "  tidelog quota remove billing
  tidelog quota remove '*' --produce",
    ),
    (
        "quota list",
        "  tidelog quota list
  tidelog quota list -o json",
    ),
    (
        "log dump",
        "  tidelog log dump /var/lib/tidelog
  tidelog log dump /var/lib/tidelog --records --format '%p/%o %k %v\\n'",
    ),
    (
        "backup",
        "  tidelog backup /var/lib/tidelog /mnt/backup/broker-1
  tidelog backup /var/lib/tidelog /mnt/backup/broker-1 --rate 50MiB -o json",
    ),
    (
        "bucket check",
        "  tidelog bucket check
  tidelog bucket check -o json",
    ),
    (
        "bucket status",
        "  tidelog bucket status
  tidelog bucket status --wait 3m",
    ),
    (
        "bucket points",
        "  tidelog bucket points
  tidelog bucket points --from s3://logs/prod --bucket-credentials env",
    ),
    (
        "bucket verify",
        "  tidelog bucket verify --from s3://logs/prod --bucket-credentials env
  tidelog bucket verify --from /mnt/bucket --at -3h",
    ),
    (
        "bucket restore",
        "  tidelog bucket restore orders --at -10m --as orders-before
  tidelog bucket restore orders --at 2026-11-30T14:00Z --as orders-before",
    ),
    (
        "bucket refill",
        "  tidelog bucket refill
  tidelog bucket refill orders",
    ),
    (
        "bucket resume-retention",
        "  tidelog bucket resume-retention --dry-run
  tidelog bucket resume-retention",
    ),
    (
        "bucket claim",
        "  tidelog bucket claim
  tidelog bucket claim --yes",
    ),
    (
        "recover",
        "  tidelog recover data --from s3://logs/prod --bucket-credentials env --dry-run
  tidelog recover drill --from /mnt/bucket --at -2h --trial
  tidelog recover /var/lib/tidelog --dry-run
  tidelog recover /var/lib/tidelog --with 2
  tidelog recover /var/lib/tidelog --join 6f1c2a9e-3b7d-4c58-9a41-0d2e8b5f7c63",
    ),
    (
        "log verify",
        "  tidelog log verify /var/lib/tidelog
  tidelog log verify /var/lib/tidelog --topic orders --partition 3",
    ),
    (
        "log rebuild",
        "  tidelog log rebuild /var/lib/tidelog
  tidelog log rebuild /var/lib/tidelog --accept-loss",
    ),
    (
        "log stats",
        "  tidelog log stats /var/lib/tidelog
  tidelog log stats /var/lib/tidelog -o json",
    ),
    (
        "bench produce",
        "  tidelog bench produce
  tidelog bench produce bench --seconds 10 --record-size 100 -o json",
    ),
    (
        "bench consume",
        "  tidelog bench consume
  tidelog bench consume bench -o json",
    ),
    (
        "bench latency",
        "  tidelog bench latency
  tidelog bench latency bench --rate 1000 --seconds 30 -o json",
    ),
    (
        "completions",
        "  source <(tidelog completions bash)
  tidelog completions fish > ~/.config/fish/completions/tidelog.fish",
    ),
];

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeSet;

    use super::super::command::{command, parse_from};
    use super::*;

    /// Splits a line like a shell, supporting only blanks and single quotes.
    pub(in super::super) fn words(line: &str) -> Vec<String> {
        let mut words = Vec::new();
        for (index, part) in line.split('\'').enumerate() {
            if index % 2 == 1 {
                words.push(part.to_owned());
            } else {
                words.extend(part.split_whitespace().map(ToOwned::to_owned));
            }
        }
        words
    }

    /// Returns the words of an example's `tidelog` invocation.
    fn own(example: &str) -> Vec<String> {
        let from = example.find("tidelog ").unwrap_or_else(|| panic!("{example}"));
        let own = example[from..].split(" > ").next().unwrap_or_default();
        words(own.trim_end_matches(')'))
    }

    fn leaves(command: &clap::Command, path: &str, all: &mut BTreeSet<String>) {
        let mut subcommands = command
            .get_subcommands()
            .filter(|sub| sub.get_name() != "help")
            .peekable();
        if subcommands.peek().is_none() {
            all.insert(path.to_owned());
        }
        for subcommand in subcommands {
            leaves(
                subcommand,
                format!("{path} {}", subcommand.get_name()).trim(),
                all,
            );
        }
    }

    #[test]
    fn every_command_has_two_valid_examples() {
        let mut all = BTreeSet::new();
        leaves(&command(), "", &mut all);
        let documented: BTreeSet<String> = EXAMPLES.iter().map(|(path, _)| (*path).to_owned()).collect();
        assert_eq!(all, documented);
        for (path, text) in EXAMPLES {
            assert!(text.lines().count() >= 2, "{path}");
            for example in text.lines() {
                let words = own(example);
                assert!(words[1..].join(" ").starts_with(path), "{path}: {example}");
                if let Err(error) = parse_from(&words) {
                    panic!("{example}: {error}");
                }
            }
        }
    }
}
