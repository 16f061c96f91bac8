//! Runs over the native protocol against a gateway with real certificates and links but invented
//! routes.

use std::net::IpAddr;

use driver::plan::owners::{Life, Owners, Reach};
use driver::protocol::probe::Probe;
use proto::copy_rules::CopyRules;
use proto::link::{Link, LinkConfig};
use proto::message::{
    Action, Answer, Failed, FailureCode, Hello, LookupAnswer, LookupMode, Message, RequestId, Role,
    Route, Stored, Value,
};
use proto::peer::{NodeName, Peer, RingParams};
use proto::tls::LinkPems;
use proto::version::Version;
use proto::{codec, identity};
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType,
};
use reporting::IntervalStats;
use reporting::verdict::Verdict;

use super::*;

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        let issuer = Issuer::new(params, key);
        Self { issuer, pem }
    }

    fn issue(&self, name: &NodeName, role: Role) -> LinkPems {
        let key = KeyPair::generate().unwrap();
        let host: IpAddr = name.host().parse().unwrap();
        let uri = identity::uri("test", name, role).try_into().unwrap();
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::IpAddress(host), SanType::URI(uri)];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if role == Role::Node {
            let server = ExtendedKeyUsagePurpose::ServerAuth;
            params.extended_key_usages.push(server);
        }
        let cert = params.signed_by(&key, &self.issuer).unwrap();
        LinkPems {
            key: key.serialize_pem().into(),
            cert_chain: cert.pem().into(),
            ca_certs: vec![self.pem.clone().into()],
        }
    }

    fn client_dir(&self) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let pems = self.issue(&NodeName::parse("127.0.0.1:1").unwrap(), Role::Client);
        fs::write(dir.path().join("key.pem"), pems.key).unwrap();
        fs::write(dir.path().join("cert.pem"), pems.cert_chain).unwrap();
        fs::write(dir.path().join("ca.pem"), &self.pem).unwrap();
        dir
    }
}

fn params() -> RingParams {
    RingParams {
        ring: "test".into(),
        successors: 8,
        virtual_nodes_max: 4,
        value_max: 65_495,
    }
}

/// One request in so many fails with this code.
type Refusals = Option<(u64, FailureCode)>;

const SULKY: Refusals = Some((10, FailureCode::Overloaded));

fn gateway(authority: &Authority, refusals: Refusals) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let name = NodeName::parse(&listener.local_addr().unwrap().to_string()).unwrap();
    let hello = Hello {
        role: Role::Node,
        name: name.clone(),
        params: params(),
        copies: CopyRules::default(),
        features: 0,
    };
    let config = LinkConfig::new(&authority.issue(&name, Role::Node), hello).unwrap();
    let store = Store::default();
    let address = name.to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (config, store, name) = (config.clone(), store.clone(), name.clone());
            std::thread::spawn(move || serve_link(stream, &config, &store, &name, refusals));
        }
    });
    address
}

fn serve_link(
    mut stream: TcpStream,
    config: &Arc<LinkConfig>,
    store: &Store,
    name: &NodeName,
    refusals: Refusals,
) {
    let mut link = Link::accept(config);
    let (mut buffer, mut number) = (vec![0; 65_536], 0u64);
    while let Ok(read @ 1..) = stream.read(&mut buffer) {
        let received = link.receive(&buffer[..read]);
        let mut answers = Vec::new();
        while let Some(frame) = link.poll_frame() {
            number += 1;
            let message = codec::decode(&params(), &frame.header, frame.body).unwrap();
            let mut one = Vec::new();
            if let Some((_, code)) = refusals.filter(|it| number.is_multiple_of(it.0)) {
                let failed = Answer::Failed(Failed {
                    code,
                    reason: "busy with the test".to_owned(),
                });
                codec::encode(&mut one, frame.header.request, &Message::Answer(failed));
            } else {
                respond(&mut one, frame.header.request, &message, store, name);
            }
            // Reverse the answers, because clients must accept them in any order.
            answers.insert(0, one);
        }
        link.write_frames(&answers.concat());
        let mut out = Vec::new();
        link.transmit(&mut out);
        if stream.write_all(&out).is_err() || received.is_err() {
            return;
        }
    }
}

fn respond(
    out: &mut Vec<u8>,
    request: RequestId,
    message: &Message<'_>,
    store: &Store,
    name: &NodeName,
) {
    let mut store = store.lock().unwrap();
    let route = Route {
        rpcs: 1,
        timeouts: 0,
        cached: true,
    };
    let version = Version::default();
    let answer = match message {
        Message::Request(request) => match request.action {
            Action::Put { value, .. } => {
                store.insert(request.key, value.to_vec());
                Answer::Stored(Stored {
                    version,
                    hosts: 2,
                    route,
                })
            }
            Action::Get => match store.get(&request.key) {
                Some(value) => Answer::Value(Value {
                    version,
                    expiry_ms: 0,
                    route,
                    value: &value[..],
                }),
                None => Answer::Absent(route),
            },
            Action::Change(_) => Answer::Absent(route),
            Action::Delete { .. } => panic!("the load deletes nothing"),
        },
        Message::Lookup(lookup) => Answer::Owner(Box::new(owner(lookup.mode, name))),
        other => panic!("a client sent {other:?}"),
    };
    codec::encode(out, request, &Message::Answer(answer));
}

fn owner(mode: LookupMode, name: &NodeName) -> LookupAnswer {
    let rpcs = if mode == LookupMode::Recursive { 3 } else { 1 };
    LookupAnswer {
        owner: Peer::derive(&params(), name, 0).unwrap(),
        predecessor: None,
        route: Route {
            rpcs,
            timeouts: 2,
            cached: rpcs == 1,
        },
        path: Vec::new(),
        elapsed_us: 5,
    }
}

#[test]
fn native_runs_verify_values_and_count_hops() {
    let authority = Authority::new();
    let identity = authority.client_dir();
    let summary = summary(&format!(
        "--native {} --identity {} -c 2 --depth 8 -w 0 -n 2k --keys 50 --preload --puts 0.3 \
         --lookups 0.4 --lookup-modes cached,recursive",
        gateway(&authority, None),
        identity.path().display(),
    ));
    let counts = summary.counts;
    assert_eq!(counts.completed, 2_000, "{summary:?}");
    assert_eq!(
        (counts.wrong, counts.lost, summary.errors_total()),
        (0, 0, 0)
    );
    let ways: Vec<_> = summary
        .hops
        .iter()
        .map(|hops| (&*hops.way, hops.rpcs[0].hops))
        .collect();
    assert_eq!(ways, [("requests", 1), ("cached", 1), ("recursive", 3)]);
    assert_eq!(summary.hops[2].forwards[0].hops, 2);
    assert!(summary.hops[2].dead_met > 0 && summary.hops[2].cached == 0);
}

#[test]
fn each_mode_of_lookups_has_a_column_with_its_failures() {
    let authority = Authority::new();
    let identity = authority.client_dir();
    let plan = plan(&format!(
        "--native {} --identity {} -c 1 -w 0 -n 200 --lookups 1 --lookup-modes cached,recursive",
        gateway(&authority, SULKY),
        identity.path().display(),
    ));
    let data = driver::run::dataset(&plan);
    let (outcome, review) =
        crate::commands::run::measure(plan, None, &data, &Arc::default()).unwrap();
    let rows = reporting::overview::closing(&outcome.summary, &review).figures;
    let row = |name: &str| {
        let cells = rows
            .iter()
            .find_map(|it| it.trim().strip_prefix(name))
            .unwrap();
        Vec::from_iter(cells.split_whitespace())
    };
    assert_eq!(
        (row("mode"), row("mean hops")),
        (vec!["cached", "recursive"], vec!["1.00", "3.00"])
    );
    assert_eq!(row("count"), ["100", "100"]);
    let unanswered = row("without an answer")
        .into_iter()
        .map(|it| it.parse::<u64>().unwrap());
    assert_eq!(unanswered.sum::<u64>(), 20);
}

#[test]
fn an_owner_that_never_serves_was_a_wrong_answer() {
    let authority = Authority::new();
    let identity = authority.client_dir();
    let mut plan = plan(&format!(
        "--native {} --identity {} -c 1 -w 0 -n 50 --rate 1k --lookups 1",
        gateway(&authority, None),
        identity.path().display()
    ));
    let owners = Arc::new(Owners::new("test", &[]));
    plan.owners = Some(owners.clone());
    let mut summary = run(plan, &Arc::default()).unwrap().summary;
    owners.count_wrong(&mut summary);
    assert_eq!(
        (summary.counts.repeated, summary.counts.misdirected),
        (0, 50)
    );
}

#[test]
fn the_first_answer_of_a_lookup_counts_although_another_node_knows_better() {
    let authority = Authority::new();
    let identity = authority.client_dir();
    // Each gateway names itself, and the view has seen the second one end.
    let targets = [(); 2].map(|()| gateway(&authority, None));
    let mut plan = plan(&format!(
        "--native {} --identity {} -c 2 -w 0 -n 50 --rate 1k --lookups 1",
        targets.join(","),
        identity.path().display()
    ));
    let names = targets
        .each_ref()
        .map(|it| (NodeName::parse(it).unwrap(), 1));
    let owners = Arc::new(Owners::new("test", &names));
    owners.set(1, Life::Gone(std::time::Instant::now()), false);
    plan.owners = Some(owners.clone());
    let mut summary = run(plan, &Arc::default()).unwrap().summary;
    owners.count_wrong(&mut summary);
    let (_, wrong) = summary.sent().find(|it| it.0 == targets[1]).unwrap();
    let in_seconds = summary.intervals.iter().map(|it| it.misdirected).sum();
    assert_eq!((summary.lookups(), summary.counts.repeated), (50, 0));
    assert_eq!([summary.counts.misdirected, in_seconds], [wrong; 2]);
    assert_eq!(
        Verdict::of(&summary).tolerated,
        [format!("lookups that named a wrong owner: {wrong}")]
    );
}

#[test]
fn a_node_is_in_the_minority_if_it_finds_less_than_half_of_the_nodes() {
    let refusing = |code| Some((1, code));
    let cases = [
        (None, 4, Reach::Minority),
        (None, 1, Reach::Majority),
        (refusing(FailureCode::TooFewHosts), 1, Reach::Minority),
        (refusing(FailureCode::Overloaded), 4, Reach::Unknown),
    ];
    side_by_side(cases, |(refusals, others, wanted)| {
        let authority = Authority::new();
        let identity = authority.client_dir();
        // The gateway finds only itself.
        let target = gateway(&authority, refusals);
        let names = (1..=others).map(|port| format!("127.0.0.1:{port}"));
        let member = |name: String| Peer::derive(&params(), &NodeName::parse(&name).unwrap(), 0);
        let members = names.chain([target.clone()]).filter_map(member);
        let members = Vec::from_iter(members.map(|it| it.id()));
        let probe = Probe::new(identity.path(), &target).unwrap();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        assert_eq!(runtime.block_on(probe.reach(&members)), wanted);
    });
}

#[test]
fn a_signal_during_the_handshake_is_no_fault_of_the_target() {
    let identity = Authority::new().client_dir();
    let silent = serve(|mut stream| while let Ok(1..) = stream.read(&mut [0; 1_000]) {});
    let plan = plan(&format!(
        "--native {silent} --identity {}",
        identity.path().display()
    ));
    let error = run(plan, &Arc::new(AtomicBool::new(true))).unwrap_err();
    assert!(matches!(error, RunError::Interrupted), "{error}");
}

#[test]
fn failures_are_counted_by_kind_with_their_reason() {
    let authority = Authority::new();
    let identity = authority.client_dir();
    let summary = summary(&format!(
        "--native {} --identity {} -c 1 -w 0 -n 200 --keys 5",
        gateway(&authority, SULKY),
        identity.path().display(),
    ));
    assert_eq!(summary.error_count("overloaded"), 20);
    assert_eq!(summary.counts.completed, 180);
    assert_eq!(summary.counts.unanswered_lookups, 0, "these were reads");
    assert_eq!(
        summary.errors[0].example.as_deref(),
        Some("busy with the test")
    );
}

#[test]
fn lookups_without_an_answer_are_told_apart_in_each_second() {
    let authority = Authority::new();
    let identity = authority.client_dir();
    let summary = summary(&format!(
        "--native {} --identity {} -c 1 -w 0 -n 200 --keys 5 --lookups 1 --lookup-modes recursive",
        gateway(&authority, SULKY),
        identity.path().display(),
    ));
    assert_eq!(
        (summary.lookups(), summary.counts.unanswered_lookups),
        (180, 20)
    );
    let sum = |of: fn(&IntervalStats) -> u64| summary.intervals.iter().map(of).sum::<u64>();
    assert_eq!(sum(|second| second.unanswered_lookups), 20);
    assert_eq!(sum(|second| second.dead_met), 360);
    assert!(
        summary
            .intervals
            .iter()
            .all(|it| it.routed == 0 || it.rpcs_mean == 3.0)
    );
    let kinds = summary.intervals.iter().flat_map(|it| &it.error_kinds);
    let overloaded = kinds.filter(|error| error.kind == "overloaded");
    assert_eq!(overloaded.map(|error| error.count).sum::<u64>(), 20);
}

#[test]
fn a_node_of_another_authority_is_not_reached() {
    let (theirs, ours) = (Authority::new(), Authority::new());
    let identity = ours.client_dir();
    let error = run_with_arguments(&format!(
        "--native {} --identity {} -c 1 -n 1",
        gateway(&theirs, None),
        identity.path().display(),
    ))
    .unwrap_err();
    assert!(
        matches!(&error, RunError::Unreachable(why) if why.contains("certificate")),
        "{error}"
    );
}

#[test]
fn the_requests_that_a_stopping_node_refuses_go_to_another_one() {
    let authority = Authority::new();
    let identity = authority.client_dir();
    let load = format!(
        "--identity {} -c 2 -w 0 -n 200 --puts 0.5 --keep",
        identity.path().display()
    );
    let stopping = gateway(&authority, Some((1, FailureCode::NotMember)));
    for pace in ["", "--rate 2k"] {
        let summary = summary(&format!(
            "--native {stopping},{} {load} {pace}",
            gateway(&authority, None)
        ));
        let counts = summary.counts;
        assert_eq!(
            (counts.intended, counts.completed, summary.errors_total()),
            (200, 200, 0)
        );
        assert_eq!(counts.sent, 200 + counts.repeated);
        assert!(summary.findings(true).concat().contains("another node"));
    }
    assert_eq!(
        summary(&format!("--native {stopping} {load}")).error_count("not_member"),
        200
    );
}

#[test]
fn repeats_back_off_and_hide_no_outage() {
    let authority = Authority::new();
    let identity = authority.client_dir();
    let mut plan = plan(&format!(
        "--native {} --identity {} -c 1 -w 0 -n 50 --rate 1k --lookups 1",
        gateway(&authority, Some((1, FailureCode::NoRoute))),
        identity.path().display()
    ));
    plan.owners = Some(Arc::new(Owners::new("test", &[])));
    let mut summary = run(plan, &Arc::default()).unwrap().summary;
    summary.churn = Some(reporting::Churn::default());
    assert_eq!(Verdict::of(&summary).tolerated, ["errors: 50"]);
    let counts = summary.counts;
    assert!(
        counts.repeated <= 13 * 50 && counts.sent == 50 + counts.repeated,
        "{counts:?}"
    );
    assert!(summary.latency.count == 50 && summary.latency.min_us > 0.99e6);
}
