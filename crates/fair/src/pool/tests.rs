use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::*;
use crate::party::user;

fn pool(capacity: usize) -> Pool {
    Pool::new(Limit {
        name: "polls",
        unit: "polls",
        capacity,
    })
}

fn waiter<'a>(pool: &'a Pool, name: &'a str, amount: usize) -> BoxFuture<'a, Lease> {
    let mut waiting = async move { pool.take(&user(name), amount).await }.boxed();
    assert!((&mut waiting).now_or_never().is_none(), "{name} need not wait");
    waiting
}

#[test]
fn one_party_gets_most_and_is_named_to_the_next() {
    let (pool, eve, ada) = (pool(10_000), user("eve"), user("ada"));
    let taken: Vec<_> = std::iter::from_fn(|| pool.try_take(&eve, 1)).collect();
    let rest = pool.take_up_to(&ada, 5_000);
    assert_eq!((taken.len(), rest.amount()), (7_000, 1_400));
    assert_eq!(
        pool.full(&ada).to_string(),
        "user ada has reached its share of this broker's 10000 polls: user eve holds 7000"
    );
    drop((taken, rest));
    assert_eq!((pool.used(), pool.reading().holders), (0, Vec::new()));
}

#[test]
fn parties_take_turns_however_many_waiters_they_have() {
    let pool = pool(1);
    let mut held = pool.try_take(&user("eve"), 1);
    let [first, second, other] = ["eve", "eve", "ada"].map(|name| waiter(&pool, name, 1));
    for next in [first, other, second] {
        drop(held);
        held = next.now_or_never();
        assert!(held.is_some());
    }
}

#[test]
fn large_request_is_not_starved_and_lets_newcomers_pass() {
    let (pool, eve) = (pool(1_000), user("eve"));
    let mut flood = pool.take_up_to(&eve, 700);
    let large = waiter(&pool, "ada", usize::MAX);
    flood.shrink_to(100);
    assert!(!flood.try_resize(101));
    assert!(pool.try_take(&user("new"), 50).is_some());
    drop(flood);
    assert_eq!(large.now_or_never().unwrap().amount(), pool.most());
}

#[test]
fn waiter_that_leaves_keeps_nothing_and_blocks_nobody() {
    let pool = pool(1_000);
    let mut held = pool.take_up_to(&user("eve"), 600);
    let [large, small, unread] = [500, 1, 500].map(|amount| waiter(&pool, "eve", amount));
    drop(large);
    assert!(small.now_or_never().is_some());
    drop(held.split(600));
    assert_eq!(pool.used(), 500);
    drop(unread);
    assert_eq!(pool.reading().holders, []);
}

#[test]
fn crowd_of_small_parties_does_not_starve_a_large_request() {
    let pool = pool(1_000);
    let mut held = pool.try_take(&user("first"), 100);
    let large = waiter(&pool, "ada", usize::MAX);
    for number in 0..=10 {
        assert!(held.is_some());
        held = pool.try_take(&user(&format!("u{number}")), 100);
    }
    assert!(held.is_none() && large.now_or_never().is_some());
}
