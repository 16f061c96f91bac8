//! Encrypted and signed values, and encrypted backups, beside the programs of age and OpenSSL.

use harness::rounds::sweep;
use harness::{namespace, skip};

use crate::hosts::shells::{Hosts, blocks, document};

#[test]
fn only_recipients_read_and_every_forgery_is_noticed() {
    if !namespace::are_available() || ["age", "openssl", "curl"].map(skip::find).contains(&None) {
        return;
    }
    let hosts = Hosts::new("private", 1);
    let _ring = hosts.start(0, "chordite dev --nodes 1 --dir ../../ring");
    hosts.sh("chordite ready --wait 60s");
    for heading in ["## Private values", "## Signed values"] {
        hosts.sh(&blocks(&document("docs/SECURITY.md"), heading).concat());
    }
    // Both lengths take several of age's chunks of 64 KiB.
    let bytes = sweep(210_000, 700_000);
    hosts.sh(&format!("head -c {bytes} /dev/urandom > plain"));
    hosts.sh(r#"
        same "$(chordite get note | age -d -i me.key)" 'for me only'
        fails 1 '' grep -r 'for me only' ring
        fails 2 exists chordite keygen me.key
        fails 4 'not shown' chordite put k v --encrypt-to $(tail -1 me.key)
        age-keygen -o other.key
        fails 4 'wrong key' chordite get note --decrypt-with other.key
        for armor in -a ''; do
            age $armor -R me.pub plain | chordite put long
            chordite get long --decrypt-with me.key | cmp - plain
        done
        chordite get long | head -c $(($(wc -c < plain) * 5 / 7)) | chordite put long
        fails 8 'cut off' chordite get long --decrypt-with me.key
        head -c 1048576 /dev/zero > plain
        fails 2 envelope chordite put long --file plain --encrypt-to me.pub

        signed="--signed-by $(cat signer.pub)"
        same $(chordite get price $signed --identity ring/client) 42
        chordite get price | tee envelope | chordite put moved
        fails 8 'wrong signature' chordite get moved $signed
        fails 8 'wrong signature' chordite get price $signed --ring other
        fails 8 'old one' chordite get price $signed --min-sequence 8
        fails 8 'not signed' chordite get note $signed
        echo 0 | cat envelope - | chordite put price
        fails 8 'wrong signature' chordite get price $signed
        fails 4 'keygen --sign' chordite put k v --sign-with me.key

        n='\0\0\0\0\0\0\0'
        printf "CHORDSG1$n\3dev$n\5price$n\7%s" 42 > message
        (printf "CHORDSG1$n\7"; openssl pkeyutl -sign -rawin -inkey signer.key -in message; printf 42) | cmp - envelope
        openssl pkey -in signer.key -pubout -out signer.pem
        said=$(chordite put both '' --sign-with signer.key --encrypt-to me.pub --encrypt-to $(age-keygen -y other.key) --sha256)
        same "${said##* }  -" "$(chordite get both | sha256sum)"
        chordite get both --signed-by signer.pem --decrypt-with other.key --json | grep '"value":""'
        curl -si -T me.pub '127.0.0.1:7601/kv/k?sha256=1' | grep -i "^chordite-sha256: $(sha256sum me.pub | cut -c-64)"

        chordite backup all.age --encrypt-to me.pub
        age -d -i me.key -o all all.age
        chordite restore all --check
        chordite del k
        fails 6 decrypt-with chordite restore all.age
        head -c -1 all.age > cut.age
        fails 6 'nothing was restored' chordite restore cut.age --decrypt-with me.key
        chordite restore all.age --decrypt-with me.key
        chordite get k | cmp - me.pub
    "#);
}
