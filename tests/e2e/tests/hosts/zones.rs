//! `init` and `ring --check` foresee the failure of a zone.

use harness::namespace;
use harness::test_slots::Permit;

use super::shells::Hosts;

#[test]
fn init_takes_a_zone_for_each_host() {
    if !namespace::are_available() {
        return;
    }
    Hosts::new("zones", 1).sh(r#"
        fails 2 'write HOST=ZONE' chordite init a --zone x
        fails 2 'a zone has up to 32' chordite init a --zone 'a=x;y'
        fails 2 'b is not among the hosts' chordite init a --zone b=x
        fails 2 'two zones' chordite init a --zone a=x,A=y
        [ ! -e chordite-ring ]

        for run in first again; do
          chordite init a b:7502 fd00::3 --zone a=x,b=y --zone fd00::3=z > said
          same "$(grep -c '^Any one .* may fail' said)" 2
        done
        grep -x 'zone = y' chordite-ring/b/node.ini
        fails 2 'change it with --update' chordite init a --zone a=y
        chordite init --update --zone a=y | grep 'If zone y fails, 16384 slots'
        chordite init --add d --zone d=x | grep 'Any one zone may fail'
        chordite init --update --zone d= | grep 'no zone.* d:7501'
        chordite init --remove d a | grep 'If host b:7502 fails, 16384 slots'
    "#);
}

#[test]
fn the_slots_that_are_foreseen_fall_in_doubt_with_their_zone() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::take(4);
    let hosts = Hosts::new("two-zones", 4);
    hosts.sh(
        "chordite init $(seq -f 10.77.0.%g 4) --zone 10.77.0.1=a,10.77.0.2=a,10.77.0.3=b,10.77.0.4=b |
           grep '^Any one host\\|^If zone' > planned
         same $(wc -l < planned) 3",
    );
    let [first, _second, lost @ ..] =
        [0, 1, 2, 3].map(|host| hosts.serve(host, &hosts.switch.address(host)));
    hosts.until("chordite ring --check | grep '^Any one host\\|^If zone' | diff - planned");
    hosts.until("grep '\"10.77.0.4:7501\": \"b\"' hosts/10.77.0.1/data/peers.json");
    lost.iter().for_each(|it| harness::process::pause(it.pid()));
    drop(lost);
    hosts.until(
        r#"chordite ring | grep "^$(awk '/zone b/ { print $5 }' planned) slots are in doubt""#,
    );
    drop(first);
    let _again = hosts.serve(0, "10.77.0.1");
    hosts.until("chordite ring | grep -E '^10.77.0.4:7501 +down +b '");
}
