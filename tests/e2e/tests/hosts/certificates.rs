//! Revoked certificates, removed authorities, and keys that other programs have made.

use harness::deadline::{self, secs};
use harness::test_slots::Permit;
use harness::{namespace, skip};

use super::shells::Hosts;

#[test]
fn a_revoked_node_and_that_of_a_removed_authority_are_cut_off() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::take(3);
    let hosts = Hosts::new("revoke", 3);
    // Both authorities have the same name.
    hosts.sh("
        chordite init 10.77.0.1 10.77.0.2 10.77.0.3
        cd chordite-ring
        chordite ca init other
        chordite ca renew other --out 10.77.0.2
        for host in 1 3; do cp 10.77.0.2/ca.pem 10.77.0.$host; done
    ");
    let nodes = [0, 1, 2].map(|host| hosts.serve(host, &hosts.switch.address(host)));
    hosts.wait_ready();
    let on_all = |all: &[usize], command| {
        all.iter()
            .for_each(|host| drop(hosts.run(*host, &hosts.dir, command)));
    };
    let wait_until = |host, command: &str| {
        deadline::slowly(secs(60), || {
            let command =
                format!("export CHORDITE_PASSWORD=$(cat chordite-ring/password); {command}");
            (hosts.shell(host, &hosts.dir, &command).wait(secs(60)).code == Some(0)).then_some(())
        })
        .expect(command);
    };
    on_all(&[0, 1, 2], "chordite ready --level --wait 60s");
    wait_until(2, "chordite put fruit apple");
    hosts.sh("
        cd chordite-ring
        fails 4 'not an identity that' chordite ca revoke ca 10.77.0.2
        chordite ca revoke ca 10.77.0.3
        for host in 1 2; do cat ca/ca.pem other/ca.pem > 10.77.0.$host/ca.pem; done
    ");
    on_all(&[0, 1], "chordite reload");
    wait_until(2, "! chordite get fruit");
    deadline::until("the node learns why", secs(60), || {
        nodes[2].stderr().contains("is revoked").then_some(())
    });
    wait_until(1, "chordite put fruit pear");

    hosts.sh("cp chordite-ring/ca/ca.pem chordite-ring/10.77.0.1; chordite reload");
    wait_until(1, "! chordite get fruit");
}

const CLIENTS: &str = r#"
import http.client, socket, ssl, subprocess
password = open("password").read().strip()
def context(name):
    tls = ssl.create_default_context(cafile="ca/ca.pem")
    tls.load_cert_chain(f"{name}/cert.pem", f"{name}/key.pem")
    return tls
def of_redis(name):
    stream = context(name).wrap_socket(socket.create_connection(("10.77.0.1", 7301)), server_hostname="10.77.0.1")
    return lambda: stream.send(f"AUTH {password}\r\n".encode()) and stream.recv(99) == b"+OK\r\n"
def works(ask):
    try:
        return ask()
    except OSError:
        return False
def request(name, method, path, body=None):
    client = http.client.HTTPSConnection("10.77.0.1", 7801, context=context(name), timeout=60)
    client.request(method, path, body, {"Authorization": f"Bearer {password}"})
    return client, client.getresponse()
good, stolen = of_redis("good"), of_redis("stolen")
watches = [request(name, "GET", "/kv/k/watch") for name in ["good", "stolen"]]
assert good() and stolen() and all(answer.status == 200 for _, answer in watches)
revoke = "chordite ca revoke ca stolen && openssl crl -in ca/ca.pem >> 10.77.0.1/ca.pem && chordite reload"
subprocess.run(revoke, shell=True, check=True)
assert good() and not works(stolen) and not works(lambda: of_redis("stolen")())
etag = request("good", "PUT", "/kv/k", "v")[1].headers["etag"].strip('"').encode()
assert [any(etag in line for line in answer.fp) for _, answer in watches] == [True, False]
"#;

#[test]
fn a_node_of_a_bundle_serves_only_clients_that_it_still_trusts() {
    if !namespace::are_available()
        || !skip::has_module("ssl")
        || ["openssl", "curl"].map(skip::find).contains(&None)
    {
        return;
    }
    let hosts = Hosts::new("clients", 1);
    hosts.sh("chordite init 10.77.0.1 --days 1 --set client_ca=ca.pem");
    let _node = hosts.serve(0, "10.77.0.1");
    std::fs::write(hosts.dir.join("clients.py"), CLIENTS).expect("the work folder is writable");
    hosts.sh(r#"
        cd chordite-ring
        chordite ready --wait 60s
        for path in kv/k keys backup; do fails 22 401 curl -fsS 127.0.0.1:7601/$path; done
        for path in restore leave; do fails 22 401 curl -fsS -d '' 127.0.0.1:7601/$path; done
        fails 7 '' curl 127.0.0.1:7401
        curl -s '127.0.0.1:7601/readyz?verbose' | grep 'client_cert.*expires within a day'
        curl -s 127.0.0.1:7601/metrics | grep '^chordite_client_certificate_expiry_seconds [1-9]'
        for name in good stolen; do chordite ca issue ca --advertise $name:1 --role client --out $name; done
        /usr/bin/python3 ../clients.py
        same "$(chordite get k --node 10.77.0.1:7501 --identity good)" v
        fails 4 revoked chordite get k --node 10.77.0.1:7501 --identity stolen
    "#);
}

#[test]
fn keys_and_revocation_lists_fit_those_of_openssl() {
    if !namespace::are_available() || skip::find("openssl").is_none() {
        return;
    }
    Hosts::new("openssl", 1).sh(r#"
        chordite init a b c --san all
        cd chordite-ring
        cp a/cert.pem earlier.pem
        chordite ca renew ca --out a
        chordite ca revoke ca a
        chordite ca revoke ca b/cert.pem
        chordite ca revoke ca earlier.pem | grep 'revoked before'
        verify='openssl verify -x509_strict -crl_check -CAfile ca/ca.pem'
        for cert in earlier.pem a/cert.pem b/cert.pem; do fails 2 revoked $verify $cert; done
        fails 4 revoked chordite ca renew ca --out a
        openssl crl -in ca/ca.pem -out crl.pem
        fails 4 revoked chordite serve --check -c b/node.ini --set ca_cert=b/ca.pem,crl.pem

        check='chordite serve --check -c c/node.ini'
        chordite ca init other
        cat other/ca.pem >> c/ca.pem
        openssl genrsa -traditional -out c/key.pem 2048
        chordite ca renew ca --out c
        $check
        $verify -verify_hostname all c/cert.pem
        same "$(grep -c 'BEGIN CERTIFICATE' c/ca.pem)" 2
        for form in '' -traditional; do
          openssl rsa $form -in c/key.pem -aes128 -passout pass:secret -out locked.pem
          fails 4 'it is encrypted' $check --set hostkey=locked.pem
        done
        openssl ecparam -genkey -name secp521r1 -out c/key.pem
        fails 4 P-521 $check
    "#);
}

#[test]
fn java_reads_the_file_for_applications_and_the_names_of_an_ipv6_host() {
    if !namespace::are_available() || ["keytool", "openssl"].map(skip::find).contains(&None) {
        return;
    }
    Hosts::new("java", 1).sh(r#"
        file=$(chordite init fd00::1 b | sed -n 's/.*ssl_ca_certs=.*chordite-ring.//p' | uniq)
        cd chordite-ring
        rm $file
        chordite ca revoke ca b
        cat $file fd00::1/cert.pem | keytool -printcert > read
        for line in 'Owner: CN=Chordite ring CA' 'IPAddress: fd00:0:0:0:0:0:0:1' 'URIName: chordite://chordite/%5Bfd00::1%5D:7501'; do
          grep -F "$line" read
        done
        for host in '[fd00::1]' %5bfd00%3A%3A1%5d; do
          openssl req -x509 -key fd00::1/key.pem -CA $file -CAkey ca/ca-key.pem -subj /CN=node -out fd00::1/cert.pem \
            -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:fd00::1,URI:chordite://chordite/$host:7501"
          chordite serve --check -c fd00::1/node.ini
        done
    "#);
}

/// An intermediate authority in the file was an anchor, so nothing looked it up in the list.
#[test]
fn a_revoked_authority_admits_no_leaf_that_comes_without_its_chain() {
    if !namespace::are_available() || ["openssl", "curl"].map(skip::find).contains(&None) {
        return;
    }
    let hosts = Hosts::new("intermediate", 1);
    hosts.sh("chordite init 10.77.0.1 --set client_ca=ca.pem");
    let _node = hosts.serve(0, "10.77.0.1");
    hosts.sh(r#"
        cd chordite-ring
        for name in good stolen; do chordite ca delegate ca --out $name-ca; done
        cp -r stolen-ca below-ca
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout below-ca/ca-key.pem \
          -CA stolen-ca/cert.pem -CAkey stolen-ca/ca-key.pem -subj /CN=below -out below-ca/cert.pem
        for name in good stolen below; do
          chordite ca issue $name-ca --advertise $name:1 --role client --out $name
          openssl x509 -in $name/cert.pem -out leaf.pem
          mv leaf.pem $name/cert.pem
          cat $name-ca/cert.pem >> $name/ca.pem
        done
        trust() { cat "$@" > next; mv next 10.77.0.1/ca.pem; chordite reload; }
        native() { chordite put k v --node 10.77.0.1:7501 --identity $1; }
        https() {
          curl -fsS --cacert ca/app-ca.pem --cert $1/cert.pem --key $1/key.pem --oauth2-bearer $(cat password) \
            https://10.77.0.1:7801/kv/k || return 4
        }
        chordite ready --wait 60s
        trust ca/ca.pem *-ca/cert.pem
        for name in good stolen below; do native $name; https $name; done
        chordite ca revoke ca stolen-ca
        trust ca/ca.pem *-ca/cert.pem
        for name in stolen below; do fails 4 revoked native $name; fails 4 '' https $name; done
        native good; https good

        cp -r good wary
        cp 10.77.0.1/ca.pem wary
        chordite ca renew stolen-ca --out 10.77.0.1
        openssl x509 -in 10.77.0.1/cert.pem -out leaf.pem
        mv leaf.pem 10.77.0.1/cert.pem
        trust ca/app-ca.pem *-ca/cert.pem
        native stolen
        fails 4 revoked native wary

        openssl crl -in ca/ca.pem | cat stolen-ca/cert.pem - > only.pem
        fails 4 revoked chordite serve --check -c 10.77.0.1/node.ini --set ca_cert=only.pem
    "#);
}
