//! The guide for Kubernetes, with real nodes. A script stands in for `kubectl` and the kubelets, and
//! takes the arguments, the variables, the probe and the hook of the pods from the manifest.

use std::fs;

use harness::process::Process;
use harness::test_slots::Permit;
use harness::{binaries, namespace, skip};

use super::shells::{Hosts, blocks, document};

#[test]
fn two_pods_never_share_a_machine() {
    let manifest = document("deploy/container/kubernetes.yaml");
    let words = Vec::from_iter(manifest.split_whitespace()).join(" ");
    let rule = "affinity: podAntiAffinity: requiredDuringSchedulingIgnoredDuringExecution: - \
                topologyKey: kubernetes.io/hostname labelSelector: matchLabels: {app: chordite}";
    assert!(words.contains(rule) && words.contains("labels: {app: chordite}"));
}

#[test]
fn a_stateful_set_that_shrinks_to_one_pod_keeps_its_values() {
    let Some(cluster) = Cluster::start() else {
        return;
    };
    cluster.follow("### Remove a pod", 3);
    cluster.follow("### Remove a pod", 2);
    cluster.restart_first();

    let steps = blocks(&cluster.guide, "### Back up and restore");
    cluster.sh(&format!(
        "{}kubectl exec chordite-0 -- chordite del 7\n{}{HAS_ALL}",
        steps[0], steps[1]
    ));
}

#[test]
#[ignore = "long: restarts and scales a ring several times"]
fn a_stateful_set_restarts_recovers_from_lowered_replicas_and_grows() {
    let Some(cluster) = Cluster::start() else {
        return;
    };
    cluster.follow("### Restart or update the pods", 3);

    cluster.sh("
        rm chordite-[12].wanted; kill $(cat chordite-[12].pid)
        while [ -e chordite-1.pid ] || [ -e chordite-2.pid ]; do sleep 0.1; done
        fails 1 '' kubectl exec chordite-0 -- chordite ready --to-stop
        kubectl scale statefulset/chordite --replicas=3
        in_sync
    ");
    cluster.sh(HAS_ALL);

    cluster.follow("### Remove a pod", 3);
    cluster.follow("### Add a pod", 2);
    cluster.hosts.wait_ready();
}

struct Cluster {
    _kubelets: [Process; 3],
    hosts: Hosts,
    guide: String,
    _permit: Permit,
}

impl Cluster {
    /// A ring of three pods with some values.
    fn start() -> Option<Self> {
        if !namespace::are_available() || ["unshare", "bash"].map(skip::find).contains(&None) {
            return None;
        }
        let permit = Permit::take(3);
        let hosts = Hosts::new("kubernetes", 3);
        hosts.sh(&format!(
            "root='{}'; ln -s \"$root/deploy\" .; ln -s \"$root/tests/e2e/tests/hosts/kubernetes/kubectl\" programs
             printf '10.77.0.%s chordite-%s.chordite\\n' 1 0 2 1 3 2 > names",
            binaries::workspace_dir().display()
        ));
        let kubelets = [0, 1, 2].map(|pod| {
            fs::write(
                hosts.dir.join(format!("chordite-{pod}.net")),
                hosts.switch.name(pod),
            )
            .expect("the work folder is writable");
            hosts.shell(
                pod,
                &hosts.dir,
                &format!("exec kubectl kubelet chordite-{pod}"),
            )
        });
        let cluster = Self {
            _kubelets: kubelets,
            hosts,
            guide: document("docs/CONTAINERS.md"),
            _permit: permit,
        };
        cluster.sh(&blocks(&cluster.guide, "### Start a ring").concat());
        cluster.sh(
            "for key in $(seq 12); do kubectl exec chordite-1 -- chordite put $key v$key; done",
        );
        Some(cluster)
    }

    /// Runs commands with the functions of the guide.
    fn sh(&self, commands: &str) {
        self.hosts
            .sh(&(blocks(&self.guide, "## Kubernetes").concat() + commands));
    }

    /// Follows a section for a ring of so many pods, and checks the values.
    fn follow(&self, heading: &str, pods: usize) {
        self.sh(&blocks(&self.guide, heading)
            .concat()
            .replace("n=3", &format!("n={pods}")));
        self.sh(HAS_ALL);
    }

    fn restart_first(&self) {
        self.sh("pid=$(cat chordite-0.pid); kill -9 $pid; while [ -e /proc/$pid ]; do sleep 0.1; done; in_sync");
        self.sh(HAS_ALL);
    }
}

const HAS_ALL: &str = r#"
    export CHORDITE_PASSWORD=$(cat chordite-ring/password)
    for key in $(seq 12); do same "$(chordite get $key)" v$key; done
    chordite put written again
"#;
