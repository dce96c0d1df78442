use std::collections::BTreeSet;

use serde_json::{Value, json};
use tidelog_client::admin::Argument;
use tidelog_toolkit::admin::{AclRule, new_policy};

use super::plan::{Secret, Work};
use super::*;

fn plan_with(export: &Value, vhost: Option<&str>, may_widen: bool) -> Plan {
    let cluster = Inventory {
        topics: BTreeSet::from(["salaries".to_owned()]),
        ..Inventory::default()
    };
    let mut file = Definitions::parse(&export.to_string(), vhost).unwrap();
    make_plan(&mut file, &cluster, &Passwords::default(), (None, may_widen)).unwrap()
}

fn actions(export: &Value, vhost: Option<&str>) -> Vec<String> {
    let steps = plan_with(export, vhost, false).steps.into_iter();
    let words = steps.map(|step| {
        (
            step.action,
            step.subject.vhost.unwrap_or_default(),
            step.subject.name,
        )
    });
    words
        .map(|(action, vhost, name)| format!("{action} {vhost}:{name}"))
        .collect()
}

fn rules(plan: &Plan) -> Vec<String> {
    let mut all = Vec::new();
    for step in &plan.steps {
        if let Some(Work::Rules(rules)) = &step.work {
            all.extend(
                rules
                    .iter()
                    .map(|rule| format!("{} {}", rule.operation, rule.resource)),
            );
        }
    }
    all
}

fn reasons(plan: &Plan) -> String {
    plan.omissions().map(|step| step.detail.as_str()).collect()
}

fn permitting(vhost: &str, [configure, write, read]: [&str; 3]) -> Value {
    json!({
        "users": [{"name": "ada", "password_hash": "x", "tags": ""}],
        "vhosts": [{"name": "/"}, {"name": "shop"}, {"name": "old"}],
        "queues": [{"name": "jobs", "vhost": "shop"}, {"name": "old.jobs", "vhost": "/"}],
        "permissions": [
            {"user": "ada", "vhost": vhost, "configure": configure, "write": write, "read": read},
        ],
        "topic_permissions": [{"user": "ada", "vhost": "/", "exchange": "news", "write": "^a", "read": ".*"}],
    })
}

#[test]
fn vhost_flag_places_a_single_export_and_filters_a_whole_one() {
    let single = json!({"original_vhost_name": "shop", "queues": [{"name": "a", "arguments": []}]});
    assert_eq!(actions(&single, None), ["create shop:a"]);
    assert_eq!(actions(&single, Some("eu")), ["create eu:a"]);
    let whole = permitting("/", [""; 3]);
    assert_eq!(actions(&whole, Some("shop")), ["create shop:jobs"]);
    assert!(Definitions::parse(&whole.to_string(), Some("shops")).is_err());
}

#[test]
fn other_json_imports_nothing() {
    for text in ["", "[]", r#"{"name":"a"}"#, r#"{"queues":[{}]}"#] {
        assert!(Definitions::parse(text, None).is_err(), "{text}");
    }
}

#[test]
fn unserved_or_clashing_entry_takes_its_bindings_along() {
    let binding = |source: &str, queue: &str| {
        json!({
            "vhost": "shop", "source": source, "destination": queue, "destination_type": "queue",
        })
    };
    let export = json!({
        "exchanges": [{"vhost": "shop", "name": "later", "type": "x-random"}],
        "queues": [
            {"vhost": "/", "name": "shop.a"},
            {"vhost": "/", "name": "salaries"},
            {"vhost": "shop", "name": "a"},
            {"vhost": "shop", "name": "b"},
            {"vhost": "shop", "name": "c", "type": "rabbit_stream_queue"},
        ],
        "bindings": [
            binding("amq.topic", "a"), binding("amq.topic", "b"), binding("later", "b"), binding("none", "b"),
        ],
    });
    let expected = [
        "leave-out shop:later",
        "create /:shop.a",
        "adopt-topic /:salaries",
        "leave-out shop:a",
        "create shop:b",
        "create shop:c",
        "leave-out shop:amq.topic->a",
        "add shop:amq.topic->b",
        "leave-out shop:later->b",
        "leave-out shop:none->b",
    ];
    assert_eq!(actions(&export, None), expected);
}

fn policy_lines(policies: &Value, cluster: &Inventory) -> Vec<String> {
    let export = json!({
        "queues": [{"name": "a"}],
        "policies": policies,
        "parameters": [{"component": "operator_policy", "name": "cap", "value": {
            "pattern": "^a", "apply-to": "classic_queues", "definition": [["max-length", 7]],
        }}],
    });
    let mut file = Definitions::parse(&export.to_string(), None).unwrap();
    let plan = make_plan(&mut file, cluster, &Passwords::default(), (None, false)).unwrap();
    let line = |step: &plan::Step| format!("{} {} {}", step.action, step.subject.name, step.detail);
    plan.steps.iter().map(line).collect()
}

#[test]
fn policies_come_before_queues_and_highest_first() {
    let policies = json!([
        {"name": "low", "pattern": "", "definition": {"message-ttl": 100}},
        {"name": "far", "pattern": "^a", "priority": 1, "definition": {"federation-upstream": "eu"}},
    ]);
    let mut cluster = Inventory {
        is_level_six: true,
        queues: BTreeSet::from(["mail".to_owned()]),
        ..Inventory::default()
    };
    let expected = [
        "leave-out far:federation-upstream this key is not served",
        "set far queue-leader-locator=balanced for /^a/",
        "set low message-ttl:=100 for //; it may also apply to 1 other queue of the cluster",
        "set cap max-length:=7 for /^a/",
        "create a ",
    ];
    assert_eq!(policy_lines(&policies, &cluster), expected);
    for (ttl_ms, action) in [(100, "keep low"), (5, "leave-out low it exists")] {
        let definition = [("message-ttl".to_owned(), Argument::Integer(ttl_ms))];
        cluster.policies = vec![new_policy("low", "", definition.into())];
        assert!(policy_lines(&policies, &cluster)[2].starts_with(action));
    }
}

#[test]
fn policy_that_is_left_out_takes_lower_ones_along() {
    let cluster = Inventory {
        is_level_six: true,
        ..Inventory::default()
    };
    let short = json!({"name": "short", "pattern": "", "definition": {"max-length": 1}});
    for (pattern, overflow) in [("(?<!b)a", "drop-head"), ("", "spill")] {
        let first =
            json!({"name": "first", "pattern": pattern, "priority": 1, "definition": {"overflow": overflow}});
        let lines = policy_lines(&json!([short, first]), &cluster);
        assert_eq!(
            lines[1],
            "leave-out short the policy 'first' in vhost '/' is left out"
        );
    }
}

#[test]
fn permissions_become_rules_within_their_vhost() {
    let plan = plan_with(&permitting("shop", ["^jobs$", "^jobs$", ".*"]), None, false);
    let expected = [
        "create topic:shop.jobs",
        "delete topic:shop.jobs",
        "alter-configs group:shop.jobs",
        "delete group:shop.jobs",
        "write topic:shop.jobs",
        "read topic:shop.*",
        "read group:shop.*",
    ];
    assert_eq!(rules(&plan), expected);
    assert_eq!(reasons(&plan), "");
}

#[test]
fn monitor_sees_the_queues_of_its_own_vhost() {
    let rules_in = |vhost| {
        let mut export = permitting(vhost, ["^$"; 3]);
        export["users"][0]["tags"] = json!(["monitoring"]);
        rules(&plan_with(&export, None, false))
    };
    assert_eq!(
        rules_in("shop"),
        ["describe topic:shop.*", "describe group:shop.*"]
    );
    assert!(rules_in("/").is_empty() && rules_in("old").is_empty());
}

#[test]
fn rule_that_allows_more_than_the_file_needs_the_flag() {
    for (vhost, write, reason) in [
        ("/", ".*", "every topic"),
        ("/", "^sho", "vhost 'shop'"),
        ("/", r"^shop\.a$", "vhost 'shop'"),
        ("old", ".*", "'old.jobs'"),
        ("/", "^sal", "topic salaries"),
        ("/", "^news$", "topic permission"),
        ("shop", "^jobs$", "straight to the queue"),
    ] {
        let export = permitting(vhost, ["", write, ""]);
        let plan = plan_with(&export, None, false);
        assert!(
            rules(&plan).is_empty() && reasons(&plan).contains(reason),
            "{write}"
        );
        assert_eq!(rules(&plan_with(&export, None, true)).len(), 1, "{write}");
    }
}

#[test]
fn rules_that_allow_less_than_the_file_are_reported() {
    for (expressions, reason) in [
        (["", "", "obs"], "such as 'jobs'"),
        (["", "", "[a-j]"], "not a list"),
        (["", r"^amq\.default$", ""], "default exchange"),
        ([".*", "", ""], "also needs read"),
    ] {
        let found = reasons(&plan_with(&permitting("shop", expressions), None, true));
        assert!(found.contains(reason), "{found}");
    }
}

#[test]
fn user_that_cannot_be_created_gets_no_rule() {
    for user in [json!({"name": "*"}), json!({"name": "admin"})] {
        let mut export = permitting("shop", [".*"; 3]);
        export["permissions"][0]["user"] = user["name"].clone();
        export["users"] = json!([user]);
        assert!(rules(&plan_with(&export, None, true)).is_empty(), "{user}");
    }
}

#[test]
fn password_is_taken_whole_and_never_quoted() {
    let file = Definitions::parse(&permitting("/", [""; 3]).to_string(), None).unwrap();
    assert_eq!(
        users::passwords("\r\nada: a:b \r\n", &file).unwrap()["ada"],
        " a:b "
    );
    let error = users::passwords("secret:word", &file).unwrap_err().to_string();
    assert!(error.contains("line 1") && !error.contains("secret"), "{error}");
}

fn level_6() -> Inventory {
    Inventory {
        is_level_six: true,
        ..Inventory::default()
    }
}

fn plan_at(cluster: &Inventory, export: &Value, rights: (Option<&str>, bool)) -> Result<Plan> {
    let mut file = Definitions::parse(&export.to_string(), None)?;
    make_plan(&mut file, cluster, &Passwords::default(), rights)
}

#[test]
fn user_keeps_a_password_whose_hash_brokers_can_check() {
    let hash =
        |bytes: usize| base64::Engine::encode(&base64::engine::general_purpose::STANDARD, vec![1; bytes]);
    let user = |name: &str, bytes, algorithm: Option<&str>| json!({"name": name, "password_hash": hash(bytes), "hashing_algorithm": algorithm});
    let keeps = |cluster: &Inventory, user: &Value| {
        let plan = plan_at(cluster, &json!({ "users": [user] }), (None, false)).unwrap();
        matches!(plan.steps[0].work.as_ref().unwrap(), Work::User(Secret::Hash(_)))
    };
    for (user, is_kept) in [
        (user("ada", 68, Some("rabbit_password_hashing_sha512")), true),
        (user("ada", 36, Some("SHA256")), true),
        (user("ada", 20, None), true),
        (json!({"name": "ada", "password": "short"}), true),
        (user("ada", 36, Some("rabbit_password_hashing_md5")), false),
        (user("ada", 3, None), false),
        (user("ada", 0, None), false),
        (user("guest", 36, None), false),
    ] {
        assert_eq!(keeps(&level_6(), &user), is_kept, "{user}");
        assert!(!keeps(&Inventory::default(), &user), "{user}");
    }
}

fn rooted(queue: &str, expression: &str) -> Value {
    json!({
        "users": [{"name": "ada"}],
        "queues": [{"name": queue, "vhost": "/"}, {"name": "send", "vhost": "mail"}],
        "permissions": [{"user": "ada", "vhost": "/", "read": expression}],
    })
}

#[test]
fn root_moves_if_needed_and_stays_where_an_earlier_import_put_it() {
    let in_use = Inventory {
        queues: ["jobs".to_owned()].into(),
        ..level_6()
    };
    let moved = Inventory {
        root_vhosts: [("ada".to_owned(), "eu".to_owned())].into(),
        ..level_6()
    };
    for (cluster, export, rights, vhost) in [
        (&level_6(), rooted("jobs", ".*"), (None, false), "root"),
        (&level_6(), rooted("mail.send", "^x$"), (None, false), "root"),
        (&level_6(), rooted("jobs", "^jobs$"), (None, false), "/"),
        (&level_6(), rooted("jobs", ".*"), (None, true), "/"),
        (&level_6(), rooted("jobs", ".*"), (Some("/"), false), "/"),
        (&Inventory::default(), rooted("jobs", ".*"), (None, false), "/"),
        (&in_use, rooted("jobs", ".*"), (None, false), "/"),
        (&in_use, rooted("jobs", ".*"), (Some("us"), false), "us"),
        (&moved, rooted("jobs", ".*"), (None, true), "eu"),
    ] {
        let plan = plan_at(cluster, &export, rights).unwrap();
        assert_eq!(
            plan.steps[0].subject.vhost.as_deref(),
            Some(vhost),
            "{export} {rights:?}"
        );
    }
    let plan = plan_at(&level_6(), &rooted("mail.send", ".*"), (None, false)).unwrap();
    assert_eq!(rules(&plan), ["read topic:root.*", "read group:root.*"]);
    assert_eq!(reasons(&plan), "");
    assert!(plan_at(&level_6(), &rooted("jobs", ".*"), (Some("/mail"), false)).is_err());
}

fn reading(resource: &str) -> AclRule {
    AclRule::allow(
        "ada",
        tidelog_types::AclOperation::Read,
        resource.parse().unwrap(),
    )
}

#[test]
fn namesake_gets_rules_only_by_the_flag() {
    let rules_beside = |resource, are_same_users| {
        let cluster = Inventory {
            users: ["ada".to_owned()].into(),
            rules: [("ada".to_owned(), vec![reading(resource)])].into(),
            ..level_6()
        };
        let passwords = Passwords {
            are_same_users,
            ..Passwords::default()
        };
        let export = permitting("shop", ["^$", "^$", ".*"]).to_string();
        let mut file = Definitions::parse(&export, None).unwrap();
        rules(&make_plan(&mut file, &cluster, &passwords, (None, false)).unwrap()).len()
    };
    assert_eq!(rules_beside("topic:hr.*", false), 0);
    assert_eq!(rules_beside("topic:hr.*", true), 2);
    assert_eq!(rules_beside("topic:shop.*", false), 2);
}

#[test]
fn only_a_policymaker_may_change_policies() {
    let is_denied = |tags| {
        let mut export = permitting("shop", [".*"; 3]);
        export["users"][0]["tags"] = json!(tags);
        rules(&plan_with(&export, None, false)).contains(&"alter-configs group:shop.amq.policies".to_owned())
    };
    assert!(is_denied("management") && !is_denied("policymaker"));
}

#[test]
fn user_with_rules_gets_another_root_only_by_the_flag() {
    let names = BTreeSet::from(["ada".to_owned()]);
    let cluster = Inventory {
        users: names,
        rules: [("ada".to_owned(), vec![reading("topic:root.*")])].into(),
        ..level_6()
    };
    let left_out = |root| reasons(&plan_at(&cluster, &rooted("jobs", ".*"), (root, false)).unwrap());
    assert!(left_out(None).contains("may use other names"));
    assert_eq!(left_out(Some("root")), "");
}

#[test]
fn part_of_the_root_vhost_needs_its_place_named() {
    let users = json!({
        "users": [{"name": "ada"}],
        "permissions": [{"user": "ada", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
    });
    let topology = json!({"queues": [{"name": "jobs", "vhost": "/"}]});
    let base = || Inventory {
        is_level_six: true,
        ..Inventory::default()
    };
    let with_users = Inventory {
        root_vhosts: [("ada".to_owned(), "root".to_owned())].into(),
        ..base()
    };
    let with_topology = Inventory {
        queues: ["jobs".to_owned()].into(),
        ..base()
    };
    for (export, cluster) in [(topology, with_users), (users, with_topology)] {
        let is_planned = |cluster: &Inventory, root| {
            let mut file = Definitions::parse(&export.to_string(), None).unwrap();
            make_plan(&mut file, cluster, &Passwords::default(), (root, false)).is_ok()
        };
        assert!(is_planned(&base(), None) && is_planned(&cluster, Some("root")));
        assert!(!is_planned(&cluster, None));
    }
}

#[test]
fn import_leads_no_user_or_letter_into_another_vhost() {
    let export = |arguments: Value, expression: &str| {
        json!({
            "users": [{"name": "ada"}],
            "vhosts": [{"name": "/", "metadata": {"default_queue_type": "quorum"}}],
            "queues": [{"name": "retry", "vhost": "/", "arguments": arguments}],
            "permissions": [{"user": "ada", "vhost": "/", "configure": expression, "write": expression, "read": expression}],
        })
    };
    let mut cluster = Inventory {
        is_level_six: true,
        vhosts: ["mail.".to_owned()].into(),
        queues: ["mail.jobs".to_owned()].into(),
        ..Inventory::default()
    };
    let plan = |export: Value, cluster: &Inventory, root| {
        let mut file = Definitions::parse(&export.to_string(), None).unwrap();
        let plan = make_plan(&mut file, cluster, &Passwords::default(), (root, false));
        plan.map(|plan| (file.root, reasons(&plan)))
    };
    let (root, reasons) = plan(export(json!({}), "^mail"), &cluster, None).unwrap();
    assert!(
        root.is_none() && reasons.contains("existing queue mail.jobs"),
        "{reasons}"
    );
    assert!(reasons.contains("are classic here"), "{reasons}");
    let open = || export(json!({"x-dead-letter-exchange": ""}), "^retry");
    assert_eq!(plan(open(), &cluster, None).unwrap().0.as_deref(), Some("root"));
    cluster.root_vhosts = [("bob".to_owned(), "root".to_owned())].into();
    assert!(plan(open(), &cluster, None).is_err());
    cluster.root_vhosts = [("ada".to_owned(), "root".to_owned())].into();
    assert!(
        plan(open(), &cluster, Some("eu"))
            .unwrap()
            .1
            .contains("get the vhost root")
    );
}

#[test]
fn user_that_may_not_read_a_queue_cannot_purge_it() {
    let deletes = |read, may_widen| {
        let plan = plan_with(&permitting("shop", [".*", "", read]), None, may_widen);
        let may_delete = rules(&plan).iter().any(|rule| rule.starts_with("delete"));
        (may_delete, reasons(&plan).contains("purging"))
    };
    assert_eq!(
        [deletes("", false), deletes("", true), deletes(".*", false)],
        [(false, true), (true, false), (true, false)]
    );
}
