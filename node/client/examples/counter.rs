//! Counts with compare-and-set while nodes fail: `cargo run --example counter -- dev-ring/client 100 127.0.0.1:7501`.

use std::env;

use chordite_client::{Client, Error, Identity};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    const USAGE: &str = "usage: counter IDENTITY GOAL NODE...";
    let mut arguments = env::args().skip(1);
    let identity = Identity::from_folder(arguments.next().ok_or(USAGE)?)?;
    let goal: u64 = arguments.next().ok_or(USAGE)?.parse()?;
    let client = Client::new(identity, arguments)?;

    loop {
        let found = client.get("counter").await?;
        let count: u64 = match &found {
            Some(found) => str::from_utf8(&found.value)?.parse()?,
            None => 0,
        };
        if count >= goal {
            println!("the counter is {count}");
            return Ok(());
        }
        let (expected, next) = (found.map(|it| it.version), count + 1);
        match client
            .compare_and_set("counter", expected, next.to_string(), None)
            .await
        {
            Ok(Some(_)) => println!("{next}"),
            // Another client was faster, or the answer was lost. The next read shows the count.
            Ok(None) | Err(Error::Unknown { .. }) => {}
            Err(failed) => return Err(failed.into()),
        }
    }
}
