//! `chordite deploy` beside a real dpkg, sshd and systemd, when things are not as they should be.

use harness::test_slots::Permit;

use super::machines;
use crate::hosts::procedures::counter::Counter;
use crate::hosts::shells::{Hosts, blocks, document};

#[test]
#[ignore = "long: three Debian systems"]
fn deploy_copes_with_dpkg_the_settings_of_ssh_and_cut_cables() {
    if !machines::can_boot() {
        return;
    }
    let _permit = Permit::whole_machine();
    // The fourth host is a colleague's laptop.
    let hosts = Hosts::new("accidents", 4);
    let _machines = machines::boot(&hosts, 3);
    machines::package(&hosts);
    let mut counter = Counter::default();
    let laptop = format!("laptop='ip netns exec {}'", hosts.switch.name(3));
    let mut run =
        |script: &str| println!("{}", counter.run(&hosts, &format!("{laptop}\n{script}")));
    run(
        "chordite init 10.77.0.1 10.77.0.2 10.77.0.3; chordite deploy --package new.deb > said
         fails 1 '' grep warning said
         ssh root@10.77.0.1 chordite put fruit apple",
    );
    hosts.until("$(tail -n 1 said) | grep 'the invariant holds'");
    for script in [DPKG, SSH_SETTINGS, SILENT_HOST, CUT_CABLE] {
        run(script);
    }

    for block in blocks(&document("docs/SECURITY.md"), "## Encrypted data folders") {
        run(&block);
        run(
            "for host in 1 2 3; do ssh root@10.77.0.$host chordite status --json | grep 'is_encrypted.*true'; done",
        );
    }
    let timer = &blocks(&document("docs/OPERATING.md"), "## Disasters")[0];
    run(&format!("cat > timer <<'BLOCK'\n{timer}BLOCK\n{TIMER}"));
}

const DPKG: &str = r#"
    on='ssh root@10.77.0.2'
    repack() { rm -rf tree; dpkg-deb --raw-extract new.deb tree; sed -i "$2" tree/DEBIAN/control; dpkg-deb -Znone --build tree $1; }
    repack needy.deb 's/^Depends: /&libmissing, /'
    repack later.deb 's/^Version: .*/&.1/'
    fails 2 'depends on libmissing' chordite deploy --package needy.deb
    for host in 1 2 3; do same "$(ssh root@10.77.0.$host dpkg --audit)" ''; done

    # By hand, dpkg leaves the rejected program in place.
    scp needy.deb root@10.77.0.2:
    fails 1 libmissing $on dpkg -i needy.deb
    fails 2 '10.77.0.2: dpkg has not finished' chordite deploy --yes

    mkfifo selections
    $on dpkg --set-selections < selections &
    exec 3> selections
    command chordite deploy --package later.deb > said 3>&- &
    until grep 'waiting for the lock of dpkg.*10.77.0.2' said; do kill -0 $!; sleep 0.2; done
    exec 3>&-
    wait $!
    same "$($on dpkg --audit)" ''
    fails 2 'is older than the program on the hosts' chordite deploy --package new.deb
"#;

const SSH_SETTINGS: &str = r#"
    cp ssh_config plain_config
    with() { printf '%s\n' "$@" | cat - plain_config > ssh_config; }
    deploy() { timeout 300 chordite deploy; }
    sockets=$(mktemp -d)

    with 'RemoteCommand tmux attach' 'RequestTTY force' 'ControlMaster auto' "ControlPath $sockets/%h"
    deploy
    # No connection of the run is one that others could share, and so hold up.
    same "$(ls $sockets)" ''
    rmdir $sockets

    # This connection takes longer than the default allows.
    with 'ConnectTimeout 60' "ProxyCommand sh -c 'sleep 25; exec ssh -F $PWD/plain_config -W %h:%p %h'"
    timeout 300 chordite deploy --without 10.77.0.2,10.77.0.3
    with

    on='ssh root@10.77.0.3'
    $on 'echo Authorised users only > /etc/banner; echo Banner /etc/banner > /etc/ssh/sshd_config.d/banner.conf; systemctl restart ssh'
    deploy 2> said
    grep '10.77.0.3: Authorised users only' said
    $on "sed -i 's/^/command=\"echo Please login as the user ops.; sleep 2; exit 142\" /' /home/guest/.ssh/authorized_keys"
    fails 5 'Please login as the user ops.' chordite deploy --user guest --without 10.77.0.1,10.77.0.2
    fails 5 'sudo needs no password' chordite deploy --user guest
    chordite deploy --user guest 2> said || fails 1 '' grep -e --remove said
"#;

/// A shared connection has no keepalives of its own. The host falls silent during a run, and before one.
const SILENT_HOST: &str = r#"
    sockets=$(mktemp -d)
    printf '%s\n' 'ControlMaster auto' 'ControlPersist 10m' "ControlPath $sockets/%h" | cat - plain_config > ssh_config
    $laptop ssh 10.77.0.1 true > /dev/null 2>&1
    trap 'ssh -O exit 10.77.0.1; cp plain_config ssh_config; rm -rf $sockets' EXIT
    cp -a chordite-ring retiring
    chordite init --dir retiring --remove 10.77.0.3 > /dev/null
    mkfifo answer
    $laptop script --quiet --return --command 'chordite deploy --dir retiring' /dev/null <> answer > said &
    until grep -q Retire said; do kill -0 $!; sleep 0.1; done
    $laptop ip link set eth0 down
    echo y > answer
    wait $! && exit 1
    grep '10.77.0.1: the connection is lost: timed out' said
    fails 5 '10.77.0.1: cannot log in: timed out' $laptop setsid --wait chordite deploy
    $laptop ip link set eth0 up
"#;

const CUT_CABLE: &str = r#"
    is_free() { ssh root@10.77.0.1 flock --wait 60 /run/chordite-deploy/connection true; }
    $laptop env USER=ann script --quiet --command 'chordite deploy --dir retiring' /dev/null <> answer > said &
    until grep -q Retire said; do kill -0 $!; sleep 0.1; done
    # An operator may think about a question for long.
    fails 1 '' is_free
    $laptop ip link set eth0 down
    fails 2 'is at work there (ann@' chordite deploy
    is_free
    chordite deploy | grep 'No host needs a change'
    echo n > answer
    wait $!
"#;

/// The third host stands for the operator's machine.
const TIMER: &str = r#"
    on='ssh 10.77.0.3'
    tar -c chordite-ring timer | $on tar -x
    $on sh -e timer
    $on sudo systemctl list-timers | grep chordite-backup.service
    ssh root@10.77.0.1 systemctl stop chordite
    $on sudo systemctl start chordite-backup
    ssh root@10.77.0.2 chordite del fruit
    $on 'sudo chordite restore ???.backup'
    same "$(ssh root@10.77.0.2 chordite get fruit)" apple

    $on 'echo wrong > chordite-ring/password'
    fails 1 '' $on sudo systemctl start chordite-backup
    $on 'chordite restore --check ???.backup'
"#;
