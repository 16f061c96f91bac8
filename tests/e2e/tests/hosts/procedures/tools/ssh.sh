#!/bin/sh
# `ssh [OPTION…] [USER@]HOST COMMAND…` for the hosts of `host.sh`. A file `unreachable` cuts a host off, and a
# script `login` runs before the command.
set -e
site=$(dirname "$0")/..
[ "$1" != -G ] || exit 0
echo "$*" >>"$site/ssh.log"
while :; do
  case $1 in
    -o) shift 2 ;;
    --) shift; break ;;
    -*) shift ;;
    *) break ;;
  esac
done
host=${1#*@} home=$site/hosts/${1#*@}
shift
if [ -e "$home/unreachable" ] || [ ! -e "$home/init" ]; then
  echo "ssh: connect to host $host port 22: No route to host" >&2
  exit 255
fi
[ ! -e "$home/login" ] || sh "$home/login"
exec nsenter --target "$(cat "$home/init")" --mount --net --wdns="$home" \
  env -i HOME="$home" PATH="$site/tools:/usr/local/bin:/usr/bin:/bin" sh -ec "$*"
