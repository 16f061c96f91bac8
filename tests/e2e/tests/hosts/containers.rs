//! The last stage of the image, with its seccomp profile, under Podman.

use harness::deadline::secs;
use harness::process::{Finished, Process};
use harness::test_slots::Permit;
use harness::{binaries, namespace, skip};

use super::shells::{Hosts, blocks, document};

#[test]
#[ignore = "long: containers"]
fn three_containers_keep_their_values_when_one_is_replaced() {
    if !namespace::are_available() || ["podman", "runc"].map(skip::find).contains(&None) {
        return;
    }
    let _permit = Permit::take(3);
    let podman = Podman(Hosts::new("containers", 3));
    let hosts = &podman.0;
    hosts.sh(&format!(
        "ln -s '{}/deploy' .; mkdir -p target/production; ln -s \"$(command -v chordite)\" target/production
         chordite init 10.77.0.1 10.77.0.2 10.77.0.3; chown -R 7501 chordite-ring",
        binaries::workspace_dir().display()
    ));
    podman.run(&blocks(&document("docs/CONTAINERS.md"), "## The image").concat());
    let start = |host, volume| {
        podman.run(&format!(
        "podman run -d --name node{host} --network ns:/run/netns/{} --ulimit nofile=4096 --ulimit nproc=4096 \
           --memory 512m --read-only --cap-drop all --security-opt seccomp=deploy/container/seccomp.json \
           -v ./chordite-ring/{}:/etc/chordite:ro -v data{volume}:/var/lib/chordite chordite",
        hosts.switch.name(host), hosts.switch.address(host)
    ));
    };
    let settle = || {
        hosts.wait_ready();
        podman.run(
            "for host in 0 1 2; do
                      podman exec node$host chordite ready --level --wait 120s
                      podman healthcheck run node$host
                    done",
        );
    };
    for host in 0..3 {
        start(host, host);
    }
    settle();
    let password = "export CHORDITE_PASSWORD=$(cat chordite-ring/password)";
    hosts.sh(&format!(
        "{password}; for key in $(seq 100); do chordite put $key v$key; done"
    ));
    podman.run(
        "podman logs node0 2>&1 | grep 'driver=.io_uring'
         doctor='chordite doctor -c /etc/chordite/node.ini'
         podman exec node0 $doctor
         podman exec node0 $doctor | grep 'ok .*allows 512 MiB; a full node takes up to 511'
         podman exec -e CHORDITE_MEMORY_MAX=1GiB node0 $doctor | grep 'warn .*allows 512 MiB'",
    );
    // The first new container has the old volume, and the second one an empty one.
    for volume in [0, 3] {
        podman.run("podman rm -f -t 0 node0");
        start(0, volume);
        settle();
        hosts.sh(&format!(
            "{password}; for key in $(seq 100); do same \"$(chordite get $key)\" v$key; done"
        ));
    }
}

/// A Podman with its storage in the folder of these hosts.
struct Podman(Hosts);

impl Podman {
    fn run(&self, commands: &str) {
        let ended = self.finish(commands);
        assert_eq!(
            ended.code,
            Some(0),
            "{commands}\n{}{}",
            ended.stdout,
            ended.stderr
        );
    }

    fn finish(&self, commands: &str) -> Finished {
        let commands = format!(
            "state=/run/podman-{}
             podman() {{ command podman --runtime runc --storage-driver vfs --root \"$PWD/podman\" --runroot $state \"$@\"; }}
             {commands}",
            self.0.switch.name(0)
        );
        Process::start_with("sh".as_ref(), &["-ec", &commands], |sh| {
            sh.current_dir(&self.0.dir);
        })
        .wait(secs(400))
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        self.finish("podman rm --all -f -t 0; rm -r $state");
    }
}
