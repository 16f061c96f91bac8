#!/bin/bash
# `ssh root@HOST COMMAND…` for hosts without systemd. Their system folders are below their homes, and a
# line in the pipe `start` starts the node.
set -e
cd "$(dirname "$0")/../hosts/${1#*@}"
shift

systemctl() {
  case $1 in
    start)
      [ -e pid ] || { touch pid; echo > start; }
      until chordite status > /dev/null 2>&1; do
        [ -e pid ] || { tail node.log >&2; return 1; }
        sleep 0.1
      done
      ;;
    stop)
      [ ! -e pid ] || kill "$(cat pid)" || true
      while [ -e pid ]; do sleep 0.1; done
      ;;
    disable) ;;
    *) return 2 ;;
  esac
}

dpkg() {
  mkdir -p etc/chordite
  if [ -e pid ]; then systemctl stop && systemctl start; fi
}

chordite() {
  if [ "$1" != install ]; then
    CHORDITE_PASSWORD=$(cat etc/chordite/password) command chordite "$@"
    return
  fi
  [ ! -e etc/chordite/key.pem ] || cmp etc/chordite/key.pem "$2/key.pem"
  cp -r "$2" staged
  mv staged/* etc/chordite
  rmdir staged
  if [ -e pid ]; then command chordite reload; else systemctl start; fi
}

export -f systemctl dpkg chordite
commands="$*"
exec ip netns exec "$(cat namespace)" bash -ec "${commands// \// ./}"
