#!/bin/bash
# Serves one session of `janus deploy apply` on a host, as root. It reads requests from standard input:
#
#   ID SIZE VERB ARGUMENT...     followed by SIZE bytes, which only `put` has; an empty line is a heartbeat
#
# and answers each but `put` with the line `janus-reply ID STATUS STDOUT STDERR`, whose last two fields are in base64.
#
# A request runs to its end even if the session is cut, so a host is never left halfway through one. The session holds
# one lock, which a second session does not wait for, and its requests hold another, which it does.
#
# Before the files of a part are replaced, they are saved in $previous/PART, with the systemd invocation that runs them.
# They stay until the server is known to work with the new ones.
set -u
trap '' HUP PIPE
umask 077
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH LC_ALL=C
host_path=$PATH
home=/var/lib/janus-deploy
stage=$home/stage previous=$home/previous
programs='janus janus-broker janus-controller'

fail() {
    echo "$1" >&2
    exit 1
}

reply() {
    echo "janus-reply $1 $2 .$(head -c 4M "$3" | base64 -w 0) .$(tail -c 16K "$4" | base64 -w 0)"
}

unit_of() {
    if [ "$1" = zookeeper ]; then echo zookeeper; else echo "janus-$1"; fi
}

config_of() {
    if [ "$1" = zookeeper ]; then echo /etc/zookeeper/zoo.cfg; else echo "/etc/janus/$1.properties"; fi
}

property() {
    systemctl show --property "$2" --value "$(unit_of "$1")"
}

# Whether a deployment has installed the server. The host may run a ZooKeeper server of its own.
is_installed() {
    [ -e /etc/janus/cluster-id ] && [ -e "$(config_of "$1")" ] &&
        { [ "$1" != zookeeper ] || [ -e /etc/janus/.installed/zoo.cfg ] || [ -e /etc/janus/zoo.cfg ]; }
}

# Whether systemd has started the server from other files than those on disk.
is_outdated() {
    local started changed file
    [ "$(cat "$previous/$1/invocation" 2>/dev/null)" != "$(property "$1" InvocationID)" ] || return 0
    [ "$1" = zookeeper ] || cmp -s "/proc/$(property "$1" MainPID)/exe" "$(command -v "janus-$1")" || return 0
    started=$(date +%s --date "$(TZ=UTC property "$1" ExecMainStartTimestamp)")
    # The directory reveals a drop-in that was deleted.
    for file in $(property "$1" FragmentPath) $(property "$1" DropInPaths) "/etc/systemd/system/$(unit_of "$1").service.d" \
        $([ "$1" != zookeeper ] || config_of "$1"); do
        changed=$(stat --format %Y "$file" 2>/dev/null) || continue
        if [ "$changed" -gt "$started" ] && [ "$changed" -le "$(date +%s)" ]; then return 0; fi
    done
    return 1
}

# Prints what is installed and what runs.
do_inspect() {
    local file role version
    [ -d /run/systemd/system ] || fail 'systemd is not running'
    for file in /etc/janus/{cluster-id,host,ca.pem,broker.properties,controller.properties} /etc/zookeeper/zoo.cfg; do
        [ ! -e "$file" ] || echo "text ${file##*/} .$(base64 -w 0 "$file")"
    done
    for role in zookeeper controller broker; do
        is_installed $role || continue
        echo "installed $role"
        # A unit is enabled at its first start.
        [ "$(property $role UnitFileState)" != enabled ] || echo "started $role"
        [ $role != zookeeper ] || [ ! -d /var/lib/zookeeper/version-2 ] || echo "started $role"
        [ "$(property $role ActiveState)" = active ] || continue
        echo "running $role"
        if is_outdated $role; then echo "outdated $role"; fi
        [ ! -e /run/janus-$role/reloads ] || echo "reloads $role"
    done
    for file in "$previous"/*; do
        [ ! -d "$file" ] || echo "unconfirmed ${file##*/}"
    done
    if version=$(janus --version 2>/dev/null); then echo "version $version"; fi
    # The package that was installed last, unless its programs have been replaced since.
    if [ -e $home/package ] && tail -n +2 $home/package | sha256sum --check --status 2>/dev/null; then
        echo "package $(head -n 1 $home/package)"
    fi
}

do_clear() {
    rm -rf $stage/files
}

# unpack NAME: unpacks the package into the stage. Prints its version, and then `differs` unless it is installed.
do_unpack() {
    local prefix=/usr/local root=$stage/root program
    umask 022
    rm -rf $root
    mkdir -p $root$prefix
    if [ "$1" = package.deb ]; then
        prefix=/usr
        command -v dpkg >/dev/null || fail 'this host has no dpkg; use the tarball'
        [ ! -e /usr/local/bin/janus ] || fail '/usr/local/bin/janus would hide the package; use the tarball'
        dpkg-deb --extract "$stage/$1" $root
    else
        tar --extract --file "$stage/$1" --directory $root$prefix --strip-components 1
    fi
    for program in $programs; do
        [ -x "$root$prefix/bin/$program" ] || fail "the package has no $program"
    done
    $root$prefix/bin/janus --version || fail 'the programs of the package do not run on this host'
    for program in $programs; do
        if ! cmp -s "$root$prefix/bin/$program" "$(command -v "$program")"; then
            echo $prefix >$stage/prefix
            echo differs
            return
        fi
    done
}

# Runs the host's start script, with the programs that the host is going to have.
run_start() {
    local prefix
    prefix=$(cat $stage/prefix 2>/dev/null) || true
    JANUS_PACKAGE_PREFIX=$prefix PATH=${prefix:+$stage/root$prefix/bin:}$host_path sh $stage/files/start "$@"
}

do_plan() {
    run_start --plan "$@" | tee $stage/plan
}

do_setup() {
    run_start --no-start "$@"
}

# save PART PATH...: saves the files that are not saved yet.
save() {
    local directory=$previous/$1 path
    shift
    mkdir -p "$directory/files"
    for path; do
        if grep -qxF "$path" "$directory/paths" 2>/dev/null; then continue; fi
        if [ -e "$path" ] || [ -L "$path" ]; then
            mkdir -p "$directory/files${path%/*}"
            cp --archive "$path" "$directory/files$path"
        fi
        echo "$path" >>"$directory/paths"
    done
}

# replace PART FLAG...: installs the files of a part so that `restore` can undo it.
do_replace() {
    local part name target
    save "$1"
    while read -r _ part name target; do
        [ "$part" != "$1" ] || save "$1" "$target" "/etc/janus/.installed/$name"
    done < <(grep '^file ' $stage/plan)
    case $1 in broker | controller | zookeeper) property "$1" InvocationID >"$previous/$1/invocation" ;; esac
    sync --file-system $previous
    do_install "$@"
}

do_install() {
    run_start "--only=$1" "${@:2}"
}

do_restore() {
    local directory=$previous/$1 path
    [ -d "$directory" ] || return 0
    [ ! -e "$directory/previous.deb" ] || dpkg --install "$directory/previous.deb"
    touch "$directory/paths"
    while IFS= read -r path; do
        if [ -e "$directory/files$path" ] || [ -L "$directory/files$path" ]; then
            cp --archive --remove-destination "$directory/files$path" "$path.new"
            mv "$path.new" "$path"
        else
            rm -f "$path"
        fi
    done <"$directory/paths"
    do_confirm "$1"
}

do_confirm() {
    rm -rf "${previous:?}/$1"
}

# Rebuilds the installed Debian package, so that it can be installed again.
repack() {
    local root=$stage/repack script
    dpkg-query --show --showformat '${db:Status-Status}' janus-streaming 2>/dev/null | grep -qx installed || return 0
    rm -rf $root
    install -d -m 755 $root $root/DEBIAN
    dpkg-query --listfiles janus-streaming | grep -v '^/\.$' |
        tar --create --no-recursion --ignore-failed-read --files-from - 2>/dev/null | tar --extract --directory $root
    dpkg-query --status janus-streaming | grep -v '^Status:' >$root/DEBIAN/control
    for script in postinst prerm postrm; do
        dpkg-query --control-show janus-streaming $script | install -m 755 /dev/stdin $root/DEBIAN/$script
    done
    dpkg-deb -Znone --build $root $stage/previous.deb
    mv $stage/previous.deb "$1"
}

# package NAME CHECKSUM: installs the package. Servers keep running their programs.
do_package() {
    local paths program
    save package
    if [ "$1" = package.deb ]; then
        [ -e $previous/package/previous.deb ] || repack $previous/package/previous.deb
        dpkg --install "$stage/$1"
    else
        mapfile -t paths < <(cd $stage/root && find . ! -type d | cut -c 2-)
        save package "${paths[@]}"
        (umask 022 && tar --extract --file "$stage/$1" --directory /usr/local --strip-components 1 --no-overwrite-dir)
    fi
    sync --file-system "$(command -v janus)"
    { echo "$2" && for program in $programs; do sha256sum "$(command -v "$program")"; done; } >$home/package
}

# restart ROLE: starts or restarts a server, and prints its invocation.
do_restart() {
    systemctl daemon-reload
    systemctl enable --quiet "$(unit_of "$1")"
    systemctl stop "$(unit_of "$1")"
    systemctl reset-failed "$(unit_of "$1")" 2>/dev/null || true
    date +%s.%6N >"$stage/$1.started"
    systemctl start "$(unit_of "$1")" || true
    property "$1" InvocationID
}

# Prints the invocation of a server, or nothing unless it runs.
do_invocation() {
    [ "$(property "$1" ActiveState)" != active ] || property "$1" InvocationID
}

do_stop() {
    systemctl stop "$(unit_of "$1")"
}

# Prints the end of what a server has logged since this session started it.
do_log() {
    local directory
    journalctl --sync || true
    journalctl --unit "$(unit_of "$1")" --since "@$(cat "$stage/$1.started" 2>/dev/null || echo 0)" --lines 200 \
        --output cat --no-pager
    directory=$(sed -n 's/^ *janus\.log\.dir *[=:] *//p' "$(config_of "$1")")
    [ -z "$directory" ] || tail --quiet --lines 20 "$directory/$1"-*.log 2>/dev/null || true
}

# reach HOST PORT
do_reach() {
    # shellcheck disable=SC2016
    timeout 5 bash -c ': <"/dev/tcp/$0/$1"' "$1" "$2" 2>/dev/null || fail "cannot connect to port $2 of $1"
}

do_now() {
    date +%s%3N
}

do_reloads() {
    cat "/run/janus-$1/reloads"
}

# retire ROLE: stops a server for good. Its data stays, but a later ensemble must not find that of this one.
do_retire() {
    is_installed "$1" || return 0
    systemctl disable --quiet --now "$(unit_of "$1")"
    if [ "$1" = zookeeper ] && [ -d /var/lib/zookeeper/version-2 ]; then
        mv /var/lib/zookeeper/version-2 "/var/lib/zookeeper/retired-$(date --utc +%Y%m%dT%H%M%SZ)"
    fi
    mv "$(config_of "$1")" "$(config_of "$1").old"
    [ "$1" != zookeeper ] || rm -f /etc/janus/{zoo.cfg,.installed/zoo.cfg,zookeeper-jaas.conf}
    do_confirm "$1"
    if ! is_installed broker && ! is_installed controller && [ -e /etc/janus/.installed/janus-backup.timer ]; then
        systemctl disable --quiet --now janus-backup.timer
    fi
}

exec 9>/run/janus-deploy.session 8>/run/janus-deploy.request
# shellcheck disable=SC2016
flock --wait 3 9 || fail 'another `janus deploy apply` is running; wait until it has ended'
flock --wait 300 8 || fail 'a request of an interrupted run has not ended; see systemctl list-jobs'
rm -rf $stage
install -d -m 711 $home $stage || exit 1
echo janus-ready

while read -r -t 60 id size verb arguments; do
    [ -n "$id" ] || continue
    if [ "$verb" = put ]; then
        mkdir -p "$(dirname "$stage/$arguments")"
        timeout 3600 head -c "$size" >"$stage/$arguments" || break
        [ "$(stat --format %s "$stage/$arguments")" = "$size" ] || break
        continue
    fi
    {
        # The arguments are plain words.
        # shellcheck disable=SC2086
        (
            trap - PIPE
            set -eo pipefail
            "do_$verb" $arguments
        ) >"$stage/$id.out" 2>"$stage/$id.err"
        reply "$id" $? "$stage/$id.out" "$stage/$id.err"
        rm -f "$stage/$id".{out,err}
    } 9>&- </dev/null &
done
exec 9>&-
wait
rm -rf $stage
rmdir $previous $home 2>/dev/null || true
