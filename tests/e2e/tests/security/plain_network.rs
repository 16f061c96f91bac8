//! The passwords and the values that cross a network without TLS. Each machine is a network namespace.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;

use harness::deadline::secs;
use harness::test_slots::Permit;
use harness::{namespace, skip};

use crate::hosts::shells::Hosts;

/// Runs `commands` on the first machine. Returns the first bytes of each connection to the `listener` on the second one,
/// where a server demands a password from every client.
fn overhear(hosts: &Hosts, listener: &TcpListener, commands: &str) -> String {
    let (tell, heard) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || {
            let mut streams = listener.incoming().flatten();
            // The test ends the server from the second machine itself.
            while let Some(mut stream) = streams
                .next()
                .filter(|it| !it.peer_addr().is_ok_and(|it| it.ip().is_loopback()))
            {
                let mut bytes = [0; 4096];
                stream.set_read_timeout(Some(secs(30))).unwrap();
                let count = stream.read(&mut bytes).unwrap_or(0);
                let request = String::from_utf8_lossy(&bytes[..count]).into_owned();
                let answer = match request.contains(" HTTP/1.1") {
                    true => "HTTP/1.0 401 No\r\ncontent-length: 2\r\n\r\nno",
                    false => "-WRONGPASS no\r\n",
                };
                tell.send(request).unwrap();
                let _ = stream
                    .write_all(answer.as_bytes())
                    .and_then(|()| stream.shutdown(Shutdown::Write));
            }
        });
        let ran = scope
            .spawn(|| hosts.sh(&format!("{VARIABLES}{commands}")))
            .join();
        hosts
            .switch
            .inside(1, || TcpStream::connect("127.0.0.1:9000"))
            .unwrap();
        ran.unwrap();
    });
    heard.iter().collect()
}

const VARIABLES: &str = r#"
    export CHORDITE_PASSWORD=ring-secret REDISCLI_AUTH=ring-secret
    far=10.77.0.2:9000
    run="loadgen run --requests 1 --connections 1 --warmup 0s --target $far"
    churn="loadgen churn --ring $far --identity client --end-command : --return-command :"
"#;

const UNASKED: &str = r"
    for command in status ring 'get k' 'put k v' 'del k' keys 'backup saved' reload accept-loss; do
      fails 2 'http://HOST:PORT' chordite $command --node $far
    done
    fails 2 --password-in-clear $run --protocol resp
    fails 2 --password-in-clear $run --protocol memcached --user ann
    fails 5 --password-in-clear $churn
    fails 5 CHORDITE_SOURCE_PASSWORD chordite import redis://$far --source-password-in-clear
    fails 2 --source-password-in-clear chordite import redis://:source-secret@$far
    fails 2 rediss:// env CHORDITE_SOURCE_PASSWORD=source-secret chordite import redis://$far
    fails 2 'in the clear' $run --admin $far
";

#[test]
fn a_password_goes_to_another_machine_in_the_clear_only_on_request() {
    if !namespace::are_available() {
        return;
    }
    let hosts = Hosts::new("clear", 2);
    hosts.sh(
        "chordite ca init ca; chordite ca issue ca --advertise ops:1 --role client --out client",
    );
    // A child that another test is starting holds a copy of each socket, so a closed port may not be free at once.
    let listener = hosts.switch.inside(1, || TcpListener::bind("0.0.0.0:9000"));
    let listener = listener.unwrap();
    let heard = overhear(&hosts, &listener, UNASKED);
    assert!(
        heard.contains("GET /status") && !heard.contains("secret"),
        "{heard}"
    );
    let import = "env CHORDITE_SOURCE_PASSWORD=source-secret chordite import redis://$far";
    for (command, secret) in [
        ("chordite status --node http://$far", "ring-secret"),
        ("$run --protocol resp --password-in-clear", "ring-secret"),
        ("$churn --password-in-clear", "ring-secret"),
        (
            &format!("{import} --source-password-in-clear"),
            "source-secret",
        ),
    ] {
        let heard = overhear(&hosts, &listener, &format!("{command} || true"));
        assert!(heard.contains(secret), "{command}: {heard}");
    }
}

const NODE: &str = r"
    chordite ca init ca; chordite ca issue ca --advertise 10.77.0.1:7501 --out .
    printf 'hostkey = key.pem\n[dht]\nadvertise = 10.77.0.1:7501\nshards = 1\ndata_dir = none\n' > node.ini
    printf 'hostcert = cert.pem\nca_cert = ca.pem\nadmin_address = 0.0.0.0:7601\napi_address = 0.0.0.0:7401\n' >> node.ini
";

const FROM_OUTSIDE: &str = r#"
    far="ip netns exec $namespace"
    chordite put fruit apple
    for command in 'get fruit' 'put fruit pear' 'del fruit'; do
      fails 2 'only clients on this host' $far chordite $command -a 10.77.0.1
    done
    for command in keys 'backup saved'; do fails 5 'only clients on this host' $far chordite $command -a 10.77.0.1; done
    curl="$far curl -fsS --noproxy 10.77.0.1 10.77.0.1:7601"
    fails 22 403 $curl/kv/fruit/watch
    for page in metrics status readyz ring; do $curl/$page > /dev/null; done
    CHORDITE_PASSWORD=needless $far chordite status -a 10.77.0.1
    same "$(chordite get fruit -a 10.77.0.1)" apple

    fails 5 --dht-api $far chordite get fruit -a 10.77.0.1:7401
    $far chordite put berry blue -a 10.77.0.1 --dht-api
    same "$(chordite get berry --dht-api)" blue

    echo "requirepass = $(printf own | sha256sum | cut -c-64)" >> node.ini
    echo 'local_clients = trusted' >> node.ini
    chordite reload
    fails 2 'no user' env CHORDITE_PASSWORD=wrong chordite get fruit -a 10.77.0.1
    same "$(CHORDITE_PASSWORD=own $far chordite get fruit -a http://10.77.0.1)" apple
"#;

#[test]
fn without_a_password_an_open_admin_address_shows_other_machines_no_values() {
    if !namespace::are_available() || skip::find("curl").is_none() {
        return;
    }
    let _permit = Permit::take(1);
    let hosts = Hosts::new("open", 2);
    hosts.sh(NODE);
    let _node = hosts.start(
        0,
        &format!("chordite serve -c {}/node.ini", hosts.dir.display()),
    );
    hosts.sh("chordite ready --wait 60s");
    hosts.sh(&format!("namespace={}{FROM_OUTSIDE}", hosts.switch.name(1)));
}
