//! An order book: `cargo run --example exchange`.
//!
//! A buyer takes the cheapest offers first. Which rows that touches follows from what is offered,
//! so the transactions declare no keys, and each sees the book as it is in its turn. Eight buyers
//! at once take everything without a retry, each thing once, and the money adds up.

use std::error::Error;

use plimsoll::prelude::*;
use plimsoll::table::Number;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

/// What is offered: by article, price in cents and number, so that the cheapest is first, and of
/// one price the oldest.
const OFFERS: Table<(String, u64, i64), Lot> = Table::new("offers");
/// How many offers there were of an article.
const NUMBERS: Table<String, Number> = Table::new("offers.numbers");
/// What each seller has earned and each buyer has spent, in cents.
const ACCOUNTS: Table<String, Number> = Table::new("accounts");

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Lot {
    seller: String,
    left: u64,
}

/// Puts something up for sale.
#[thunk(name = "exchange.offer", version = 1)]
fn offer(tx: &mut Evaluation<'_>, article: &str, seller: &str, count: u64, cents: u64) -> Result<(), Abort> {
    let number = NUMBERS.next(tx, article)?;
    let seller = seller.to_owned();
    OFFERS.put(tx, (article, cents, number), &Lot { seller, left: count })
}

/// Buys up to so many, each for so much at most. Gives how many that were, and what they cost
/// together.
#[thunk(name = "exchange.buy", version = 1)]
fn buy(tx: &mut Evaluation<'_>, article: &str, buyer: &str, count: u64, most: u64) -> Result<(u64, u64), Abort> {
    let (mut bought, mut spent) = (0, 0);
    for (key, mut lot) in OFFERS.scan(tx, &OFFERS.prefix((article,)), 16, Direction::Forward)? {
        let (_, cents, number) = key;
        let taken = lot.left.min(count - bought);
        if cents > most || taken == 0 {
            break;
        }
        lot.left -= taken;
        match lot.left {
            0 => OFFERS.delete(tx, (article, cents, number))?,
            _ => OFFERS.put(tx, (article, cents, number), &lot)?,
        }
        ACCOUNTS.add(tx, &lot.seller, (taken * cents) as i64)?;
        (bought, spent) = (bought + taken, spent + taken * cents);
    }
    ACCOUNTS.add(tx, buyer, -(spent as i64))?;
    Ok((bought, spent))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let builder = Plimsoll::builder()
        .in_memory()
        .table(OFFERS)
        .table(NUMBERS)
        .table(ACCOUNTS);
    let builder = builder.replicas(3).thunks::<(Offer, Buy)>();
    let exchange = builder.open().await?;
    for (seller, count, cents) in [("ann", 40, 120), ("bob", 30, 100), ("cid", 50, 110)] {
        exchange.submit(&offer("anchor", seller, count, cents)).await?;
    }
    let first = exchange.submit(&buy("anchor", "dee", 35, 115)).await?.output;
    assert_eq!(first, (35, 30 * 100 + 5 * 110), "all of Bob's, and five of Cid's");

    let mut buyers = JoinSet::new();
    for number in 0..8 {
        let exchange = exchange.clone();
        buyers.spawn(async move {
            let (name, mut all) = (format!("buyer {number}"), 0);
            loop {
                let (bought, _) = exchange.submit(&buy("anchor", &*name, 3, 200)).await?.output;
                all += bought;
                if bought == 0 {
                    println!("{name} has got {all}");
                    return Ok::<_, SubmitError>(all);
                }
            }
        });
    }
    let mut sold = first.0;
    while let Some(all) = buyers.join_next().await {
        sold += all??;
    }
    let accounts = exchange
        .rows(ReadMode::Strict, ACCOUNTS, Scan::forward(ACCOUNTS.all(), 99))
        .await?;
    let total: i64 = accounts.iter().map(|(_, cents)| cents.0).sum();
    println!("{sold} anchors sold, and the accounts add up to {total}");
    assert_eq!((sold, total), (120, 0));
    exchange.shutdown().await;
    Ok(())
}
