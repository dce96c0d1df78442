//! Runs the real tools on small checkouts. They would refuse the exempt files.

use super::*;

#[test]
fn javascript_is_linted_and_the_page_is_type_checked() {
    const NEW: &str = "crates/console/page/new.js";
    const UNTYPED: &str = "export const twice = (value) => 2 * value;\n";
    let mut checkout = Checkout::new("javascript");
    checkout
        .write("biome.json", include_str!("../../../../biome.json"))
        .write(
            "crates/console/page/old.js",
            "export var one = (a) => a == 1 ? 'a'.b : 1",
        )
        .write(
            NEW,
            "import { one } from './old.js';\n\ndocument.title = String(one(1));\n",
        )
        .write("tests/new.mjs", UNTYPED);
    checkout.check().unwrap();
    let mistyped = "import { one } from './old.js';\n\ndocument.title = [one(1)];\n";
    checkout
        .write(NEW, mistyped)
        .fails_with("new.js(3,1): error TS2322");
    checkout.write(NEW, UNTYPED).fails_with("error TS7006");
    checkout
        .write("tests/new.mjs", "debugger;\n")
        .fails_with("noDebugger");
}

#[test]
fn python_is_linted_and_source_is_type_checked() {
    const UNTYPED: &str = "def twice(value):\n    return 2 * value\n";
    let mut checkout = Checkout::new("python");
    checkout
        .write("app/old.py", "import os\nwrong: int = 'a'\ndef one(): return 1\n")
        .write("app/new.py", "import old\n\nold.one()\n")
        .write("tests/new.py", UNTYPED);
    checkout.check().unwrap();
    checkout.write("app/new.py", UNTYPED).fails_with("no-untyped-def");
    checkout
        .write("tests/new.py", "one=1\n")
        .fails_with("ruff format");
    checkout
        .write("tests/new.py", "import os\n")
        .fails_with("imported but unused");
}

#[test]
fn java_warning_counts_unless_its_file_is_exempt() {
    let mut checkout = Checkout::new("java");
    checkout
        .write("app/Old.java", "class Old { java.util.List raw; }")
        .write("app/New.java", "class New extends Old {}");
    checkout.check().unwrap();
    checkout
        .write("app/New.java", "class New extends Old { java.util.Set set; }")
        .fails_with("New.java:1: warning: [rawtypes]");
}

#[test]
fn go_finding_counts_unless_its_file_is_exempt() {
    let function = |body: &str| format!("package app\n\nfunc two(a int) int {{\n{body}\n}}\n");
    let mut checkout = Checkout::new("go");
    checkout
        .write("app/go.mod", "module app\n\ngo 1.27\n")
        .write(
            "app/old.go",
            "package app\nfunc one(a int) int { a = a; return a }",
        )
        .write("app/new.go", &function("\treturn one(a)"));
    checkout.check().unwrap();
    checkout
        .write("app/new.go", &function("\ta = a\n\treturn a"))
        .fails_with("self-assignment");
    checkout
        .write("app/new.go", &function("\treturn unknown"))
        .fails_with("unknown");
    checkout
        .write("app/new.go", &function("return a"))
        .fails_with("gofmt");
}

#[test]
fn script_is_type_checked_against_node_and_playwright() {
    const NEW: &str = "xtask/scripts/new.mjs";
    let script = |call: &str| format!("import {{ chromium }} from 'playwright-core';\n\nchromium.{call};\n");
    let mut checkout = Checkout::new("scripts");
    checkout
        .write("biome.json", include_str!("../../../../biome.json"))
        .write(NEW, &script("connect(process.title)"));
    checkout.check().unwrap();
    checkout
        .write(NEW, &script("launch(process.pid)"))
        .fails_with("new.mjs(3,17): error TS");
}

#[test]
fn shell_script_is_found_by_its_name_or_first_line() {
    let mut checkout = Checkout::new("shell");
    checkout.write("NOTICE", "sh $1\n");
    for (file, first) in [
        ("a/new.sh", "# shellcheck shell=sh"),
        (".ci/run", "#!/usr/bin/env bash"),
        ("postinst", "#!/bin/sh -e"),
    ] {
        checkout
            .write(file, &format!("{first}\nls $1\n"))
            .fails_with(&format!("{file}:2:4"));
        checkout
            .write(file, &format!("{first}\nls \"$1\"\n"))
            .check()
            .unwrap();
    }
}

#[test]
fn rust_outside_the_workspace_must_be_formatted() {
    let mut checkout = Checkout::new("rust");
    checkout.write(
        "rust-toolchain.toml",
        include_str!("../../../../rust-toolchain.toml"),
    );
    for file in ["fuzz/fuzz_targets/new.rs", "tests/clients/amqp/lapin/main.rs"] {
        checkout.write(file, "fn main(){}\n").fails_with(file);
        checkout.write(file, "fn main() {}\n").check().unwrap();
    }
}
