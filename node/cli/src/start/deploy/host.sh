# shellcheck shell=sh
# The side of `chordite deploy` that runs on a host, as root. ssh.rs describes its protocol.
#
# The host may have version 0.4.0 or another architecture, so this script uses only a POSIX shell,
# systemd's tools and commands of 0.4.0. An action runs to its end even if the connection is lost, and
# fails with one of Chordite's exit codes.

# A line before this script names the run, and gives the seconds of its --wait.
: "${holder:?}" "${patience:?}"

PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin
umask 022
cd / || exit
# Secrets wait in memory. Programs wait on a file system that lets them run.
state=/run/chordite-deploy
bundle=$state/bundle
staged=/usr/local/lib/chordite-deploy
own_unit=/etc/systemd/system/chordite.service
# The note of an unfinished change to a majority has to outlive a reboot.
upgrade_due=/etc/chordite/upgrade-due

has_deb() {
  [ -e /usr/lib/systemd/system/chordite.service ] || [ -e /lib/systemd/system/chordite.service ]
}

# The program that the unit starts. A unit in /etc hides that of the deb.
program() {
  if has_deb && ! { [ -e $own_unit ] && [ -e /usr/local/bin/chordite ]; }; then
    echo /usr/bin/chordite
  else
    echo /usr/local/bin/chordite
  fi
}

staged_program() {
  if [ -e $staged/deb ]; then echo $staged/tree/usr/bin/chordite; else echo $staged/tree/bin/chordite; fi
}

# Prints the node's process id, or fails.
pid() {
  systemctl show --value --property=MainPID chordite.service | grep -x '[1-9][0-9]*'
}

digest() {
  [ ! -e "$1" ] || b2sum --length=128 <"$1"
}

# Whether the node's program has been replaced since its start.
is_outdated() {
  running=/proc/$(pid)/exe || return
  path=$(readlink "$running") || return
  [ "$path" != "${path% (deleted)}" ] && [ "$(digest "$running")" != "$(digest "${path% (deleted)}")" ]
}

quietly() {
  said=$("$@" 2>&1) || { printf '%s\n' "$said"; return 7; }
}

show_log() {
  echo 'its log ends:'
  journalctl --unit chordite.service --lines=8 --output=cat
}

restart() {
  systemctl restart chordite.service || { show_log; return 7; }
}

# Prints a name, and the output of a command in hexadecimal. A command that fails prints nothing.
fact() {
  name=$1
  shift
  value=$("$@" 2>/dev/null) || return 0
  printf '%s %s\n' "$name" "$(printf %s "$value" | od -An -v -tx1 | tr -d ' \n')"
}

installed_deb() {
  dpkg-query --show --showformat "\${db:Status-Status} \${Version}" chordite
}

# The data folder that the node has locked, unless a variable chooses it instead of its configuration.
folder_in_use() {
  node=/proc/$(pid) && ! grep -qz ^CHORDITE_DATA_DIR= "$node/environ" || return
  find "$node/fd" -lname '*/lock' -printf '%l\n' | sed -n '1s|/lock$||p' | grep .
}

do_facts() {
  fact has_systemd test -d /run/systemd/system
  fact systemd systemctl --version
  fact has_deb has_deb
  fact deb installed_deb
  fact has_program test -e "$(program)"
  fact version "$(program)" --version
  fact program digest "$(program)"
  fact runs pid
  fact is_outdated is_outdated
  fact folder_in_use folder_in_use
  fact is_enabled systemctl is-enabled chordite.service
  fact is_unapplied test -e $state/unapplied -o -e "/run/chordite-restart-$(pid)"
  fact is_leaving test -e "$state/leaving-$(pid)"
  fact is_new test -e $state/new
  fact is_upgrade_due test -e $upgrade_due
  for file in node.ini key.pem cert.pem ca.pem password deployed.json; do
    fact $file cat /etc/chordite/$file
  done
}

# Tells about the folder that a value of `data_dir` means to the service.
do_folder() {
  dir=$(printf %b "$1")
  case $dir in
    /*) ;;
    *) if [ -e "/etc/chordite/$dir" ]; then dir=/etc/chordite/$dir; else dir=/var/lib/chordite/$dir; fi ;;
  esac
  fact id stat --dereference --format=%d:%i "$dir"
  fact has_data test -e "$dir/manifest.json"
}

do_has_sudo() {
  [ -n "${SUDO_USER-}" ]
}

do_exists() {
  [ -e "$(printf %b "$1")" ]
}

# Prints an installed file in hexadecimal.
do_read() {
  od -An -v -tx1 "/etc/chordite/$1" || return 2
}

do_record() {
  to=/etc/chordite/deployed.json
  [ -d /etc/chordite ] || mkdir -m 750 /etc/chordite || return 6
  install -m 600 $bundle/deployed.json $to.partial && sync $to.partial && mv -f $to.partial $to && sync /etc/chordite || return 6
}

# Takes the kind of a file, its name and its size. It reads all bytes even if it cannot store them,
# because the rest would pass for requests.
do_receive() {
  if [ "$1" = bundle ]; then file=$bundle/$2; else file=$staged/$2; fi
  (umask 077 && mkdir -p "${file%/*}")
  head -c "$3" | { cat >"$file" || cat >/dev/null; }
  [ "$(wc -c <"$file")" -eq "$3" ] || return 6
}

# Lets dpkg install the deb's control file in a copy of its database. On the host itself, it would
# replace the program before it finds an unmet dependency.
try_deb() {
  trial=$staged/trial
  mkdir -p $trial/deb/DEBIAN $trial/root $trial/database/info $trial/database/updates &&
    dpkg-deb --field $staged/deb >$trial/deb/DEBIAN/control &&
    dpkg-deb --build $trial/deb $trial/control.deb >/dev/null &&
    find /var/lib/dpkg -maxdepth 1 \( -name status -o -name arch \) -exec cp {} $trial/database \; || return
  said=$(LC_ALL=C dpkg --admindir=$trial/database --instdir=$trial/root --log=/dev/null --no-triggers \
    --force-confold -i $trial/control.deb 2>&1) && return
  printf '%s\n' "$said" | grep -v -e '^dpkg: warning' -e '^(Reading' -e '^Selecting' -e '^Preparing' -e '^Unpacking'
  return 1
}

# Unpacks the received package beside the installed one, and tells about its program.
do_unpack() {
  mkdir -p $staged/tree || return 6
  case $1 in
    deb)
      own=$(dpkg --print-architecture 2>/dev/null) || { echo 'the host has no dpkg'; return 2; }
      made_for=$(dpkg-deb --field $staged/deb Architecture) || return 2
      [ "$made_for" = "$own" ] || { echo "it is for $made_for, and the host is $own"; return 2; }
      try_deb && dpkg-deb --extract $staged/deb $staged/tree || return 2
      fact deb dpkg-deb --show --showformat "installed \${Version}" $staged/deb
      fact is_older dpkg --compare-versions "$(dpkg-deb --field $staged/deb Version)" lt "$(installed_deb 2>/dev/null | cut -d ' ' -f 2)"
      ;;
    archive) tar -xzf $staged/archive --no-same-owner --strip-components=1 -C $staged/tree || return 2 ;;
    program) install -D $staged/program "$(staged_program)" && rm $staged/program || return 6 ;;
  esac
  [ -e "$(staged_program)" ] || { echo 'it does not contain the program chordite'; return 2; }
  "$(staged_program)" --version >/dev/null || { echo "it does not run on this $(uname -m) host"; return 2; }
  fact version "$(staged_program)" --version
  fact program digest "$(staged_program)"
}

# Checks the received bundle with the program that is going to read it.
do_check() {
  if [ -e "$(staged_program)" ]; then checker=$(staged_program); else checker=$(program); fi
  [ ! -e $bundle/.new-key ] || export CHORDITE_ENCRYPTION_KEY_FILE=$bundle/.new-key
  "$checker" serve --check -c $bundle/node.ini
}

# An update starts the new program before the host has its new bundle.
do_check_installed() {
  "$(staged_program)" serve --check -c /etc/chordite/node.ini
}

do_stop() {
  # A node that keeps failing has no process id most of the time.
  if [ -e $own_unit ] || has_deb; then quietly systemctl stop chordite.service; fi
}

do_stop_for_upgrade() {
  if [ -d /etc/chordite ]; then touch $upgrade_due && sync /etc/chordite || return 6; fi
  do_stop
}

do_end_upgrade() {
  rm -f $upgrade_due
}

do_amend() {
  to=/etc/chordite/node.ini
  cp -p $to $to.partial && cat $bundle/amended.ini >$to.partial && sync $to.partial && mv -f $to.partial $to || return 6
}

# It fails with 1 if another program holds the lock of dpkg.
run_dpkg() {
  said=$(DEBIAN_FRONTEND=noninteractive LC_ALL=C dpkg --force-confold "$@" 2>&1) && return
  printf '%s\n' "$said" | grep 'locked by another process' && return 1
  printf '%s\n' "$said"
  return 7
}

do_install_deb() {
  if [ -e $own_unit ] && [ -e /usr/local/bin/chordite ]; then
    # The deb takes over from an archive. Its files come first, so that the host never lacks a program.
    run_dpkg --unpack $staged/deb || return
    systemctl disable chordite.service && mv $own_unit $own_unit.replaced && rm /usr/local/bin/chordite &&
      systemctl enable chordite.service || return 7
    run_dpkg --configure chordite
  else
    run_dpkg -i $staged/deb
  fi
}

do_install_tree() {
  # Only `chordite install` brings the unit of the new program.
  touch $state/unapplied && cd $staged/tree || return 6
  find . -type f | while IFS= read -r file; do
    to=/usr/local/${file#./}
    mkdir -p "${to%/*}" && cp "$file" "$to.partial" && sync "$to.partial" && mv -f "$to.partial" "$to" || exit 6
  done
}

do_restart_outdated() {
  ! is_outdated || restart
}

install_new_key() {
  [ -e $bundle/.new-key ] && to=$(cat $bundle/.new-key-path) && [ ! -e "$to" ] || return 0
  install -D -m 600 $bundle/.new-key "$to.partial" && sync "$to.partial" && mv "$to.partial" "$to" && sync "${to%/*}/" &&
    echo "warn  disk key       $to is new, and only this host has it: keep a copy"
}

# The file `unapplied` tells a later run that the node may not use the installed bundle yet.
install_bundle() {
  touch $state/unapplied && install_new_key || return 6
  [ -e /etc/chordite/key.pem ] || touch $state/new
  "$(program)" install "$@" $bundle
}

do_reload() {
  said=$(install_bundle 2>&1)
  code=$?
  printf '%s\n' "$said"
  case $code$said in
    0*'a restart is needed'*) ;;
    0*) rm $state/unapplied ;;
    *) return $code ;;
  esac
}

do_restart() {
  installed=$(install_bundle --no-start 2>&1) || { code=$?; printf '%s\n' "$installed"; return $code; }
  quietly systemctl enable chordite.service && restart || return
  printf '%s\n' "$installed"
  rm $state/unapplied
}

# Takes the admin address and flags. It fails with 1 if the node may still become ready.
do_ready() {
  pid >/dev/null || { echo 'the node does not run'; show_log; return 7; }
  "$(program)" ready --wait 1s --node "$@" || return
  rm -f $state/new
}

# Takes a command of `chordite`, and its arguments.
do_chordite() {
  "$(program)" "$@"
}

# The unit is disabled first, because no later run looks at a host that has left the ring.
do_retire() {
  quietly systemctl disable chordite.service || return
  # The node of an interrupted run may have ended since this one has looked at it.
  leaving=$state/leaving-$(pid) || return 0
  touch "$leaving"
  "$(program)" leave --limit 24h --node "$1" && do_disable && return
  code=$?
  if "$(program)" ready --node "$1" >/dev/null; then
    rm "$leaving"
    quietly systemctl enable chordite.service
  fi
  return $code
}

do_disable() {
  quietly systemctl disable --now chordite.service
}

end() {
  printf '\036%s\n' "$1"
}

tidy() {
  rm -rf $bundle $staged
}

serve() {
  if ! flock -n 9; then
    echo 'waiting for the last step of an interrupted deploy'
    flock -w "$patience" 9 || { echo 'that step has not ended within --wait: try again later'; end 2; return; }
  fi
  tidy
  trap tidy EXIT
  end 0
  while read -r action first second third fourth; do
    [ -n "$action" ] || continue
    set --
    for word in "$first" "$second" "$third" "$fourth"; do [ -z "$word" ] || set -- "$@" "$word"; done
    # After a lost connection, the second `cat` keeps the action from dying at its next write.
    {
      if [ "$action" = receive ]; then (do_receive "$@"); else ("do_$action" "$@") </dev/null; fi
      end $?
    } 2>&1 9>&- | { cat || cat >/dev/null; }
  done
}

# Passes the requests on, and sends heartbeats, until the other side has ended or been silent for 25 s.
# The network may be gone without the end of the connection, which sshd would notice after two hours.
relay() {
  tee $state/pulse <&7 8>&- &
  # The output of `tee` must be the only one to `serve`, which ends with it.
  exec >&6
  while [ "$(timeout 25 cat | wc -c)" -gt 0 ]; do (printf '\037'); done <$state/pulse
  rm -f $state/holder
  kill $! 2>/dev/null
}

refuse() {
  by=$(cat $state/holder 2>/dev/null)
  echo "another \`chordite deploy\` is at work there${by:+ ($by)}; wait until it has ended. If its machine is cut off, its lock ends within a minute"
  end 2
}

# There are two locks. `relay` holds the first one while the other side lives, so that a second deploy is
# refused. `serve` holds the second one until its last action has ended, for which the next run waits.
main() {
  # The shell gives up its input, or it would run the requests that arrive after the end of `relay`.
  (umask 077 && mkdir -p $state) && exec 6>&1 7<&0 </dev/null 8>>$state/connection 9>>$state/actions || exit
  command -v flock >/dev/null || { echo 'it has no flock: install util-linux'; end 7; exit; }
  # The connection of a killed run takes a moment to end.
  flock -w 2 8 || { refuse; exit; }
  printf '%b, since %s\n' "$holder" "$(date -u '+%F %T UTC')" >$state/holder
  rm -f $state/pulse && mkfifo $state/pulse || exit
  relay 9>&- | { exec 6>&- 8>&-; serve; } &
  exec 8>&- 9>&-
  wait
}

# The shell must read nothing but this script, so the other side sends no request before the first reply.
main
