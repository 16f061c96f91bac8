#!/bin/sh
# Stands for a host with systemd. It runs in the host's folder, and in a mount namespace of its own, where the
# system's folders are those below. A line in the pipe `start` starts the node, and the file `pid` exists while it runs.
set -e
cp -a /etc etc
rm -rf etc/chordite etc/systemd/system/chordite.*
mkdir -p usr/local/bin var/lib/dpkg
touch var/lib/dpkg/status
for folder in etc usr/local var/lib; do mount --bind $folder /$folder; done
mount -t tmpfs run /run
export CREDENTIALS_DIRECTORY=/run/credentials/chordite.service
mkdir -p /run/systemd/system $CREDENTIALS_DIRECTORY
mkfifo start
exec 3<>start
echo $$ >init
while read -r _ <&3; do
  install -d -o chordite -m 700 /var/lib/chordite
  install -o chordite -m 400 /etc/chordite/key.pem $CREDENTIALS_DIRECTORY
  sed -n 's/^LoadCredential=//p' /etc/systemd/system/chordite.service.d/10-install.conf 2>/dev/null |
    while IFS=: read -r name file; do install -o chordite -m 400 "$file" "$CREDENTIALS_DIRECTORY/$name"; done
  CHORDITE_HOSTKEY=$CREDENTIALS_DIRECTORY/key.pem setpriv --reuid chordite --regid chordite --clear-groups --pdeathsig KILL \
    /usr/local/bin/chordite serve -c /etc/chordite/node.ini >>node.log 2>&1 &
  echo $! >pid
  wait $! || echo exit code $? >>node.log
  rm pid
done
