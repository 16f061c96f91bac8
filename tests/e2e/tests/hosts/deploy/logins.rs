//! What `chordite deploy` says about a login, and about the ring in the end. `systemd.rs` has a real sshd.

use harness::test_slots::Permit;

use crate::hosts::procedures::site::Site;

#[test]
fn the_words_of_a_login_are_shown() {
    if !Site::can_run() {
        return;
    }
    Site::empty(1, 1).run(
        r#"
        chordite init $hosts > /dev/null
        login() { printf '%s\n' "$1" > hosts/10.77.0.1/login; }
        login 'echo Please login as the user \"ubuntu\" rather than root.; exit 142'
        fails 5 'cannot log in: Please login as the user "ubuntu"' chordite deploy
        login 'echo Authorised users only >&2; printf "\033[2JWelcome\n"'
        chordite deploy --dry-run 2> said
        grep -x '10.77.0.1: Authorised users only' said
        grep -Fx '10.77.0.1: \u001b[2JWelcome' said

        # A prompt is shown while it waits, and gets none of the script.
        login 'printf "Your code: "; read -r code; echo "$code" > got'
        command chordite deploy 2> said &
        until grep '10.77.0.1: Your code:' said; do kill -0 $!; sleep 0.1; done
        test ! -e got
    "#,
    );
}

#[test]
fn a_run_ends_with_warnings_and_the_check_of_health() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(1);
    Site::empty(2, 1).run(
        r#"
        host=10.77.0.2
        chordite init $host --set shards=1 --set virtual_nodes=2 --days 1 > /dev/null
        # The node listens at an address that the operator's machine does not reach.
        ssh $host 'PATH=$PATH:/usr/sbin:/sbin; ip address add 10.99.0.1/32 dev lo'
        sed -i 's/^cluster_address.*/cluster_address = 10.99.0.1:7701/' chordite-ring/$host/node.ini
        chordite deploy > said
        grep "^warning: a certificate of $host:7501 is valid only until" said
        grep "^warning: this machine cannot reach $host at these ports for clients: 7701\. " said
        same "$(tail -n 1 said)" "  ssh $host chordite ring --check"
        chordite deploy --dry-run | grep '^warning: a certificate'

        chordite ca renew chordite-ring/ca --out chordite-ring/$host
        chordite deploy < /dev/null > said
        grep 'cert.pem: valid until .* -> valid until' said
        fails 1 '' grep 'a certificate of' said
    "#,
    );
}
