#!/bin/sh
# The system's programs on a host of `host.sh`, each under its own name. Changes are listed in `changes.log`.
set -e
cd "$HOME"

note() {
  echo "${HOME##*/} $1" >>../../changes.log
}

start() {
  [ -e pid ] || { note start; touch pid; echo >start; }
  until chordite status >/dev/null 2>&1; do
    [ -e pid ] || { echo 'the service has failed' >&2; exit 1; }
    sleep 0.1
  done
}

stop() {
  [ ! -e pid ] || { note stop; kill "$(cat pid)" || true; }
  while [ -e pid ]; do sleep 0.1; done
}

case "${0##*/} $*" in
  'systemctl show '*) cat pid 2>/dev/null || echo 0 ;;
  'systemctl is-enabled '*) [ -e enabled ] ;;
  'systemctl enable '*) touch enabled ;;
  'systemctl disable --now '*) rm -f enabled; stop ;;
  'systemctl disable '*) rm -f enabled ;;
  'systemctl start '*) start ;;
  'systemctl stop '*) stop ;;
  'systemctl restart '*) stop; start ;;
  'systemctl daemon-reload') ;;
  'systemctl --version') cat systemd-version 2>/dev/null || echo systemd 252 ;;
  'journalctl '*) tail -n 8 node.log ;;
  'systemd-sysusers '*)
    grep -q '^chordite:' /etc/passwd || { echo 'chordite:x:7501:7501::/:' >>/etc/passwd; echo 'chordite:x:7501:' >>/etc/group; }
    ;;
  'sudo '*) exec "$@" ;;
  'dpkg -i chordite.deb') install "$(cat ../../program)" /usr/local/bin ;;
  'dpkg --print-architecture') echo amd64 ;;
  'dpkg --admindir='* | 'dpkg --compare-versions '*) PATH=/usr/sbin:/sbin:$PATH exec /usr/bin/dpkg "$@" ;;
  *) echo "${0##*/} $* is not simulated" >&2; exit 1 ;;
esac
