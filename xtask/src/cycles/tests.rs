//! Tests on small crates, each with a few files of a line or two.

use super::*;

fn imports(files: &[(&str, &str)]) -> BTreeSet<Import> {
    let read = |path: &Path| {
        let found = files.iter().find(|(file, _)| path == Path::new(file));
        found.map(|(_, text)| (*text).to_owned())
    };
    Crate::read(Path::new(files[0].0), &read)
        .expect("a crate that parses")
        .imports()
}

fn report(files: &[(&str, &str)]) -> String {
    complaints(&[imports(files)], &[]).join("\n")
}

#[test]
fn cycle_of_two_is_reported_per_file() {
    let report = report(&[
        ("lib.rs", "mod a; mod b; mod c;"),
        ("a.rs", "use crate::b::B; pub struct A;"),
        ("b.rs", "use super::a::A; pub struct B;"),
        ("c.rs", "use crate::{a::A, b::B};"),
    ]);
    assert_eq!(
        report,
        "a circle of imports:\n  a.rs imports B from b.rs\n  b.rs imports A from a.rs"
    );
}

#[test]
fn cycle_of_three_is_found_once() {
    let report = report(&[
        ("main.rs", "mod a; mod b; mod c;"),
        ("a.rs", "use crate::b; fn f() { b::g() }"),
        ("b.rs", "pub fn g() { println!(\"{}\", crate::c::H) }"),
        ("c.rs", "pub const H: u8 = 1; struct S(crate::a::A);"),
    ]);
    assert_eq!(report, "", "`A` is not defined: the circle is open");
    let report = self::report(&[
        ("main.rs", "mod a; mod b; mod c;"),
        ("a.rs", "use crate::b; fn f() { b::g() } pub struct A;"),
        ("b.rs", "pub fn g() { println!(\"{}\", crate::c::H) }"),
        ("c.rs", "pub const H: u8 = 1; struct S(crate::a::A);"),
    ]);
    assert_eq!(report.matches("a circle").count(), 1, "{report}");
    assert_eq!(report.lines().count(), 4, "{report}");
}

#[test]
fn acyclic_imports_pass() {
    let files = [
        ("lib.rs", "mod a; mod b; mod c;"),
        ("a.rs", "use crate::{b::B, c::C}; use std::fmt::Debug;"),
        ("b.rs", "use crate::c::C; pub struct B;"),
        ("c.rs", "pub struct C;"),
    ];
    assert_eq!(report(&files), "");
    assert_eq!(imports(&files).len(), 3);
}

#[test]
fn reexport_is_followed() {
    let files = [
        ("lib.rs", "mod a; mod inner; pub use a::A;"),
        ("a.rs", "use crate::inner::B; pub struct A;"),
        (
            "inner/mod.rs",
            "mod b; mod other; pub use b::B as B; pub use other::*;",
        ),
        ("inner/b.rs", "use crate::A; pub struct B;"),
        ("inner/other.rs", "pub struct Other;"),
    ];
    assert_eq!(
        report(&files),
        "a circle of imports:\n  a.rs imports B from inner/b.rs\n  inner/b.rs imports A from a.rs"
    );
    let mut by_glob = files;
    by_glob[1].1 = "use crate::inner::Other; pub struct A;";
    assert_eq!(imports(&by_glob).len(), 2);
    by_glob[2].1 = "mod b; mod other; pub use b::B;";
    assert_eq!(imports(&by_glob).len(), 1, "`Other` is not passed on");
}

#[test]
fn parent_and_child_form_no_cycle() {
    let files = [
        ("lib.rs", "mod a; pub const ROOT: u8 = 1; fn f() { a::g() }"),
        ("a.rs", "mod part; use part::Part; pub fn g() {}"),
        (
            "a/part.rs",
            "use super::g; pub struct Part; fn f() { g(); crate::ROOT; }",
        ),
    ];
    assert_eq!(report(&files), "");
    assert_eq!(imports(&files).len(), 4);
}

#[test]
fn cycle_between_folders_is_found() {
    let report = report(&[
        ("lib.rs", "mod a; mod b;"),
        ("a/mod.rs", "mod one; mod two;"),
        ("a/one.rs", "use crate::b::B;"),
        ("a/two.rs", "pub struct Two;"),
        ("b.rs", "use crate::a::two::Two; pub struct B;"),
    ]);
    assert!(report.contains("a/one.rs imports B from b.rs"), "{report}");
    assert!(report.contains("b.rs imports Two from a/two.rs"), "{report}");
}

#[test]
fn test_imports_are_ignored() {
    let files = [
        ("lib.rs", "mod a; mod b; #[cfg(test)] mod testing;"),
        (
            "a.rs",
            "pub struct A; #[cfg(test)] mod tests { use crate::b::B; } #[cfg(test)] use crate::b::B;",
        ),
        ("b.rs", "use crate::a::A; pub struct B;"),
    ];
    assert_eq!(report(&files), "");
}

const A_IMPORTS_B: Exception = Exception {
    from: "a.rs",
    to: "b.rs",
    reason: "they are one thing",
};

#[test]
fn exception_excuses_only_its_own_cycle() {
    let mut files = [
        ("lib.rs", "mod a; mod b; mod c;"),
        ("a.rs", "use crate::{b::B, c::C}; pub struct A;"),
        ("b.rs", "use crate::a::A; pub struct B;"),
        ("c.rs", "pub struct C;"),
    ];
    assert_eq!(complaints(&[imports(&files)], &[A_IMPORTS_B]), [""; 0]);
    files[3].1 = "use crate::a::A; pub struct C;";
    assert_eq!(
        complaints(&[imports(&files)], &[A_IMPORTS_B]),
        ["a circle of imports:\n  a.rs imports C from c.rs\n  c.rs imports A from a.rs"]
    );
}

#[test]
fn exception_without_cycle_is_reported() {
    let files = [
        ("lib.rs", "mod a; mod b;"),
        ("a.rs", "use crate::b::B;"),
        ("b.rs", "pub struct B;"),
    ];
    let wrong = complaints(&[imports(&files)], &[A_IMPORTS_B]).join("\n");
    assert!(wrong.starts_with("no circle leads from a.rs to b.rs"), "{wrong}");
}

#[test]
fn every_target_but_tests_is_a_root() {
    let metadata = serde_json::json!({
        "workspace_root": "/w",
        "packages": [
            {"targets": [
                {"kind": ["lib"], "src_path": "/w/a/src/lib.rs"},
                {"kind": ["test"], "src_path": "/w/a/tests/all.rs"},
            ]},
            {"targets": [{"kind": ["bin"], "src_path": "/w/b/src/main.rs"}]},
        ],
    });
    assert_eq!(
        roots(&metadata).expect("roots"),
        [Path::new("a/src/lib.rs"), Path::new("b/src/main.rs")]
    );
}
