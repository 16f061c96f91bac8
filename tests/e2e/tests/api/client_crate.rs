//! The crate `chordite-client` and its examples, on a real ring.

use std::time::Duration;

use chordite_client::{Client, Error, FailureCode, Identity, Outcome};
use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::ring::Ring;
use harness::{binaries, workdir};
use proto::key::Key;
use tokio::task::JoinSet;

const FORWARDED: &str = "chordite_gateway_requests_total";

#[tokio::test]
async fn a_client_and_its_examples_go_on_when_the_owner_is_killed() {
    let ring = RingBuilder::new(3).dev();
    ring.wait_whole(&ring.all());
    let owner = ring.owner(&ring.all(), Key::from_name("counter").as_bytes());
    let (folder, seed) = (ring.dir.join("client"), ring.nodes[owner].p2p.as_str());
    let other = ring.nodes[(owner + 1) % 3].p2p.as_str();
    let client = Client::new(Identity::from_folder(&folder).unwrap(), [seed, other]).unwrap();

    let name = "a name of more than thirty-two bytes";
    let first = client.put(name, "1", Some(secs(600))).await.unwrap();
    let found = client.get(name).await.unwrap().unwrap();
    assert!(found.value == b"1" && found.version == first && found.expires.is_some());
    assert_eq!(
        client.compare_and_set(name, None, "2", None).await,
        Ok(None)
    );
    let swap = || client.compare_and_set(name, Some(first), "2", None);
    assert!(swap().await.unwrap() > Some(first));
    assert_eq!(swap().await, Ok(None));
    assert_eq!(client.delete(name).await, Ok(true));
    assert_eq!(client.delete(name).await, Ok(false));
    let too_long = client.put(name, vec![0; 2 << 20], None).await;
    let code = Some(FailureCode::Invalid);
    assert!(matches!(too_long, Err(Error::Failed { code: it, .. }) if it == code));
    let found = client.lookup("counter").await.unwrap();
    assert_eq!(found.owner.name().as_str(), seed);

    let mut redis = crate::redis::connect(ring.nodes[0].resp);
    assert_eq!(crate::redis::run(&mut redis, "SADD set x"), "1");
    assert!(matches!(client.get("set").await, Err(Error::Failed { code: it, .. }) if it == code));

    let forwarded = || Vec::from_iter(ring.nodes.iter().map(|it| it.metric(FORWARDED)));
    let before = forwarded();
    for number in 0..50 {
        client
            .put(format!("key {number}"), "1", None)
            .await
            .unwrap();
    }
    assert_eq!(forwarded(), before, "each request goes to its owner");

    let programs = binaries::chordite().with_file_name("");
    let mut build = binaries::build_into(&programs);
    assert!(
        build
            .args(["--quiet", "--workspace", "--examples"])
            .status()
            .unwrap()
            .success()
    );
    let folder = folder.to_str().unwrap();
    let tour = Process::finish(&programs.join("examples/tour"), &[folder, seed], secs(30));
    assert!(
        tour.code == Some(0) && tour.stdout.contains("read apple"),
        "{tour:?}"
    );
    let counter = Process::start(
        &programs.join("examples/counter"),
        &[folder, "300", seed, other],
    );
    deadline::until("it counts", secs(30), || {
        (!counter.stdout().is_empty()).then_some(())
    });
    ring.kill(owner);
    let counted = counter.wait(secs(60));
    assert!(
        counted.stdout.ends_with("the counter is 300\n"),
        "{counted:?}"
    );
    // Only a future that is `Send` can be spawned.
    let reader = client.clone();
    let found = tokio::spawn(async move { reader.get("counter").await }).await;
    assert_eq!(found.unwrap().unwrap().unwrap().value, b"300");
}

pub(super) fn client_of(ring: &Ring) -> Client {
    let identity = Identity::from_folder(ring.dir.join("client")).unwrap();
    Client::new(identity, ring.nodes.iter().map(|it| it.p2p.as_str())).unwrap()
}

/// Runs so many tasks at once, each with a clone of the client.
async fn crowd<T: Send + 'static, F>(
    client: &Client,
    count: usize,
    task: impl Fn(Client) -> F,
) -> Vec<T>
where
    F: Future<Output = T> + Send + 'static,
{
    JoinSet::from_iter((0..count).map(|_| task(client.clone())))
        .join_all()
        .await
}

/// Regression: each request in flight opened a connection of its own.
#[tokio::test]
async fn many_tasks_count_and_lock_over_a_shared_connection() {
    let ring = RingBuilder::new(1).set(&["request_deadline=15s"]).dev();
    let client = client_of(&ring).with_timeout(secs(120));
    let mut counts = crowd(&client, 5_000, async |it| {
        it.increment("count", 1).await.unwrap()
    })
    .await;
    counts.sort_unstable();
    assert!(counts.into_iter().eq(1..=5_000));
    // A stalled node gets further connections as probes.
    assert!(ring.nodes[0].metric("chordite_links_accepted_total") < 20);
    assert_eq!(client.increment("count", -5_001).await, Ok(-1));

    let mut taken = crowd(&client, 50, async |it| {
        it.put_if_absent("lock", "", Some(secs(600))).await.unwrap()
    })
    .await;
    taken.retain(Outcome::is_applied);
    let [Outcome::Applied(first)] = taken[..] else {
        panic!("{taken:?}");
    };
    let Ok(Outcome::Applied(second)) = client.put_if_version("lock", first, "", None).await else {
        panic!("the holder renews its lock");
    };
    assert_eq!(
        client.put_if_version("lock", first, "", None).await,
        Ok(Outcome::Unmet)
    );
    for (name, by) in [("count", i64::MIN), ("lock", 1)] {
        assert!(matches!(
            client.increment(name, by).await,
            Err(Error::Failed {
                code: Some(FailureCode::Invalid),
                ..
            })
        ));
    }
    for (version, is_applied) in [(first, false), (second, true), (second, false)] {
        let deleted = client.delete_if_version("lock", version).await.unwrap();
        assert_eq!(deleted.is_applied(), is_applied);
    }

    // Both directions are full at once.
    crowd(&client, 40, async |it| {
        it.put("long", vec![7; 1 << 20], None).await.unwrap();
        assert_eq!(it.get("long").await.unwrap().unwrap().value.len(), 1 << 20);
    })
    .await;
}

/// Regression: the write waited for the client's whole timeout.
#[tokio::test]
async fn a_client_leaves_a_silent_host_before_its_timeout() {
    let ring = RingBuilder::new(3).set(&["shards = 2"]).dev();
    ring.wait_whole(&ring.all());
    let client = client_of(&ring).with_timeout(secs(3_600));
    assert_eq!(client.increment("count", 1).await, Ok(1));
    ring.pause(ring.owner(&ring.all(), Key::from_name("count").as_bytes()));
    let requests = async { tokio::join!(client.increment("count", 1), client.get("count")) };
    let (sent, read) = tokio::time::timeout(secs(60), requests).await.unwrap();
    assert!(matches!(sent, Err(Error::Unknown { .. })), "{sent:?}");
    assert_eq!(read.unwrap().unwrap().value, b"1");
    assert_eq!(client.increment("count", 1).await, Ok(2));
}

#[tokio::test]
async fn no_write_is_unknown_because_a_node_has_slowed_the_client_or_has_restarted() {
    let mut ring = RingBuilder::new(1)
        .set(&["requests_per_second = 25", "shards = 4"])
        .dev();
    let client = client_of(&ring).with_timeout(secs(120));
    assert_eq!(client.increment("count", 1).await, Ok(1));
    crowd(&client, 70, async |it| {
        it.increment("count", 1).await.unwrap()
    })
    .await;
    // The connection's task cannot run meanwhile.
    ring.stop(0);
    ring.restart(0);
    assert_eq!(client.increment("count", 1).await, Ok(72));
}

#[tokio::test]
async fn a_write_is_unknown_only_if_it_was_sent() {
    let ring = RingBuilder::new(1).dev();
    let client = client_of(&ring);
    client.put("key", "1", None).await.unwrap();
    let client = client.with_timeout(Duration::from_millis(200));
    ring.pause(0);
    let sent = client.put("key", "2", None).await;
    assert!(matches!(sent, Err(Error::Unknown { .. })), "{sent:?}");
    // The paused node completes no new handshake.
    let unsent = client.put("key", "3", None).await;
    assert!(
        matches!(unsent, Err(Error::Failed { code: None, .. })),
        "{unsent:?}"
    );
    assert!(matches!(client.get("key").await, Err(Error::Failed { .. })));
}

#[tokio::test]
async fn a_wrong_certificate_fails_without_waiting_for_the_timeout() {
    let node = RingBuilder::new(1).named("ours").single();
    let (name, folder) = (node.plan.name(), workdir::create("stranger"));
    Authority::create("theirs")
        .issue(&Subject::client("ours", &name))
        .write(&folder);
    let client = Client::new(Identity::from_folder(folder).unwrap(), [name.as_str()]).unwrap();
    let client = client.with_timeout(secs(3_600));
    let error = tokio::time::timeout(secs(60), client.put("key", "1", None))
        .await
        .unwrap()
        .unwrap_err();
    assert!(
        matches!(&error, Error::Failed { reason, .. } if reason.contains("certificate")),
        "{error}"
    );
}
