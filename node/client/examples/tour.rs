//! Stores, reads, locates and deletes a value: `cargo run --example tour -- dev-ring/client 127.0.0.1:7501`.

use std::env;
use std::error::Error;

use chordite_client::{Client, Identity};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let folder = arguments.next().ok_or("usage: tour IDENTITY NODE...")?;
    let client = Client::new(Identity::from_folder(folder)?, arguments)?;

    let version = client.put("fruit", "apple", None).await?;
    println!("stored version {version}");
    if let Some(found) = client.get("fruit").await? {
        println!("read {}", found.value.escape_ascii());
    }
    let found = client.lookup("fruit").await?;
    println!("owner {}", found.owner.name());
    for member in &found.path {
        println!("  through {}", member.name());
    }
    println!("deleted: {}", client.delete("fruit").await?);
    Ok(())
}
