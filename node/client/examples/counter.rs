//! Counts while nodes fail: `cargo run --example counter -- dev-ring/client 100 127.0.0.1:7501`.

use std::env;

use chordite_client::{Client, Error, Identity};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    const USAGE: &str = "usage: counter IDENTITY GOAL NODE...";
    let mut arguments = env::args().skip(1);
    let identity = Identity::from_folder(arguments.next().ok_or(USAGE)?)?;
    let goal: i64 = arguments.next().ok_or(USAGE)?.parse()?;
    let client = Client::new(identity, arguments)?;

    loop {
        match client.increment("counter", 1).await {
            Ok(count) if count >= goal => {
                println!("the counter is {count}");
                return Ok(());
            }
            Ok(count) => println!("{count}"),
            // The answer was lost, so the next one may skip a number.
            Err(Error::Unknown { .. }) => {}
            Err(failed) => return Err(failed.into()),
        }
    }
}
