#!/bin/sh
# Installs this host's files, formats its data directories and starts its servers. Run it as root.
# On a host that is already set up, it only starts the servers. It never stops or restarts one.
#   --update     installs changed files, and starts only the servers that are new on this host
#   --overwrite  like --update, and replaces files that were edited on this host or that list other data directories
#   --format     also formats new or replaced disks
#   --no-start   does not call systemd
# `janus deploy apply` uses three more flags. With the first two, an edit on this host is an error for every file:
#   --plan       checks everything, prints the changes, and changes nothing
#   --only=PART  installs only the files of one part: trust, keys, zookeeper, controller, broker or other
#   --abandon    accepts files that list other data directories, which --overwrite then does not
set -eu
cd "$(dirname "$0")"
fail() {
    echo "error: $1" >&2
    exit 1
}
update=false overwrite=false format=false start=true strict=false plan=false only='' abandon=false
overwrite_command="$0 --overwrite" origin=$PWD
for flag; do
    case $flag in
    --update) update=true ;;
    --overwrite) update=true overwrite=true ;;
    --format) format=true ;;
    --no-start) start=false ;;
    --plan) update=true start=false strict=true plan=true ;;
    --abandon) abandon=true ;;
    --only=?*) update=true start=false strict=true only=${flag#*=} ;;
    *) fail "usage: $0 [--update | --overwrite] [--format] [--no-start]" ;;
    esac
done
abandon_command=$overwrite_command
if $strict; then
    overwrite_command='janus deploy apply --overwrite' abandon_command='janus deploy apply --abandon-directories'
    origin=hosts/$(cat host)
else
    abandon=$overwrite
fi
umask 022
# The units do not get the shell's settings, so this script must not act on them either.
for variable in $(env | sed -n 's/^\(KAFKA_[A-Za-z0-9_]*\)=.*/\1/p'); do
    [ "$variable" = KAFKA_HOME ] || unset "$variable"
done
[ "$(id -u)" = 0 ] || fail 'run this script as root'
roles='' units='' new_units=''
if [ -e zoo.cfg ]; then
    units=zookeeper
    [ -e /etc/janus/cluster-id ] && [ -e /etc/zookeeper/zoo.cfg ] || new_units=zookeeper
fi
for role in controller broker; do
    [ -e $role.properties ] || continue
    roles="$roles $role" units="$units janus-$role"
    [ -e /etc/janus/cluster-id ] && [ -e /etc/janus/$role.properties ] || new_units="$new_units janus-$role"
done
cluster_id=$(cat cluster-id)
# Copies of the installed files, which reveal later edits on this host.
originals=/etc/janus/.installed
backup_units='janus-backup.service janus-backup.timer'
# These complete /etc/janus to a directory like this one, so that a backup of it can set up a new machine.
copies="start host sysctl.conf myid find-zookeeper logback.xml log4j.properties zookeeper.service
    janus-broker.service janus-controller.service $backup_units"
# Set if `janus deploy apply` is about to install a package below this prefix.
prefix=${JANUS_PACKAGE_PREFIX:-}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"

# The keys and certificates: those of a secured deployment, and any other file here that a setting names in /etc/janus.
credentials=$(
    for file in secret server.pem ca.pem jaas.conf $(for role in $roles; do
        sed -n '/^ *[#!]/!p' "$role.properties" | grep -oE '/etc/janus/[A-Za-z0-9._@-]+' | cut -d / -f 4
    done); do
        case $file in broker.properties | controller.properties | admin.password) continue ;; esac
        [ ! -f "$file" ] || echo "$file"
    done | sort -u
)

# program NAME: prints where a program of Janus is, or is about to be.
program() {
    if [ -n "$prefix" ]; then echo "$prefix/bin/$1"; else command -v "$1"; fi
}

# Prints a line for each file that the servers or systemd read: its part, its name here, and where it is installed.
list_files() {
    for file in $credentials; do
        if [ "$file" = ca.pem ]; then echo "trust $file /etc/janus/$file"; else echo "keys $file /etc/janus/$file"; fi
    done
    if [ -e zoo.cfg ]; then
        echo 'zookeeper zookeeper.service /etc/systemd/system/zookeeper.service'
        [ ! -e zookeeper-jaas.conf ] || echo 'zookeeper zookeeper-jaas.conf /etc/zookeeper/jaas.conf'
        echo 'zookeeper zoo.cfg /etc/zookeeper/zoo.cfg'
    fi
    for role in $roles; do
        unit=janus-$role.service
        # A unit in /etc hides that of a package.
        if [ -e "/etc/systemd/system/$unit" ] || { [ -z "$prefix" ] && [ ! -e "/usr/lib/systemd/system/$unit" ] &&
            [ ! -e "/usr/local/lib/systemd/system/$unit" ]; }; then
            echo "$role $unit /etc/systemd/system/$unit"
        fi
        echo "$role $role.properties /etc/janus/$role.properties"
    done
    for unit in $backup_units; do
        [ ! -e "$unit" ] || echo "other $unit /etc/systemd/system/$unit"
    done
}

# for_each_file FUNCTION: calls it with each line of list_files that --only selects.
for_each_file() {
    while read -r part name target <&3; do
        if selects "$part"; then "$1" "$part" "$name" "$target"; fi
    done 3<"$work/files"
}

selects() {
    [ -z "$only" ] || [ "$only" = "$1" ]
}

# contents FILE: prints a file as it is installed on this host.
contents() {
    case $1 in
    zookeeper.service)
        sed -e "s,^ExecStart=/usr/bin/java ,ExecStart=$java ," \
            -e "s, -cp /usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar , -cp $class_path ," "$1"
        ;;
    janus-backup.service) sed "s,^ExecStart=/usr/local/bin/janus ,ExecStart=$(program janus) ," "$1" ;;
    janus-*.service) sed "s,/usr/local/bin/${1%.*},$(program "${1%.*}")," "$1" ;;
    *) cat "$1" ;;
    esac
}

# is_current FILE TARGET
is_current() {
    contents "$1" | cmp -s - "$2"
}

# is_edited FILE TARGET: whether installing FILE would discard something that this script has not installed.
is_edited() {
    if [ ! -e "$2" ] || is_current "$1" "$2"; then return 1; fi
    # A running cluster changes its secret only by a rotation.
    if [ "$1" = secret ]; then return 0; fi
    if cmp -s "$originals/$1" "$2"; then return 1; fi
    case $1 in
    ca.pem) ! $is_set_up || grep -qvxFf "$1" "$2" ;;
    esac
}

# stays FILE TARGET: whether TARGET is edited, and --overwrite does not apply to it.
stays() {
    is_edited "$1" "$2" || return 1
    case $1 in
    secret) ;;
    ca.pem | broker.properties | controller.properties | zoo.cfg | *.service | *.timer) ! $overwrite ;;
    *) ! $overwrite || ! $strict ;;
    esac
}

# keep FILE TARGET: fails if TARGET exists with other contents.
keep() {
    [ ! -e "$1" ] || [ ! -e "$2" ] || is_current "$1" "$2" ||
        fail "$2 differs from $origin/$1; move it aside if this host no longer needs it"
}

# check_edit PART FILE TARGET
check_edit() {
    case $1 in trust | keys) $is_set_up || keep "$2" "$3" ;; esac
    stays "$2" "$3" || return 0
    case $1:$2 in
    zookeeper:*) $has_zookeeper || keep "$2" "$3" ;;
    *.properties) $is_set_up || keep "$2" "$3" ;;
    esac
    case $strict:$2 in
    true:secret) fail "$3 differs from $origin/$2; after a rotation, put the new secret into the deployment" ;;
    *:janus-backup.*) fail "$3 was written or edited on this host; compare it with $origin/$2, and run $overwrite_command" ;;
    true:*.service) fail "$3 was edited on this host; move the changes to a drop-in (systemctl edit), and run $overwrite_command" ;;
    true:* | *:broker.properties | *:controller.properties | *:zoo.cfg)
        fail "$3 may have been edited on this host; compare it with $origin/$2, add the settings that you need to the deployment, and run $overwrite_command"
        ;;
    esac
    echo "warning: $3 differs from $origin/$2, and stays; if it is outdated, copy that file over it" >&2
}

# install_file PART FILE TARGET: keeps the permissions of TARGET and, unless it holds a key, its previous version.
install_file() {
    if stays "$2" "$3"; then return 0; fi
    if ! is_current "$2" "$3"; then
        if [ -e "$3" ]; then
            if [ "$1" != keys ] || is_edited "$2" "$3"; then cp -p "$3" "$3.old"; fi
            cp -p "$3" "$3.new"
        else
            case $1:$2 in
            trust:* | keys:*) install -m 640 -g janus /dev/null "$3.new" ;;
            *:zookeeper-jaas.conf) install -m 640 -g zookeeper /dev/null "$3.new" ;;
            *) install -m 644 /dev/null "$3.new" ;;
            esac
        fi
        if [ "$2" = "$1.properties" ] && grep -qE '^[^#!=]*(password|jaas\.config|keystore\.key) *[=:]' "$2"; then
            chgrp janus "$3.new"
            chmod o= "$3.new"
        fi
        contents "$2" >"$3.new"
        sync "$3.new"
        if [ -e "$3" ]; then
            case $1:$2 in
            *:jaas.conf | *.properties) echo "updated $3; restart its server if janus status says so" >&2 ;;
            trust:* | keys:* | other:*) echo "updated $3" >&2 ;;
            *) echo "updated $3; restart its server to apply the change" >&2 ;;
            esac
        fi
        mv "$3.new" "$3"
    fi
    record_original "$@"
}

# record_original PART FILE TARGET
record_original() {
    if is_current "$2" "$3"; then install -D -m 600 "$3" "$originals/$2"; fi
}

# directories CONFIG: prints the directories that a server writes to, if its unit can use them.
directories() {
    paths=$(janus deploy directories --output plain "$1") || exit 1
    if hidden=$(printf '%s\n' "$paths" | grep -E '^/(home|root|tmp|var/tmp|run/user|dev)(/|$)|^[^/]|/\.\.(/|$)|["\]'); then
        fail "$1: the service cannot use $hidden; choose a plain absolute path outside home and temporary directories"
    fi
    printf '%s\n' "$paths"
}

# keeps_data CONFIG: fails if installing CONFIG would leave a server's data behind.
keeps_data() {
    if [ ! -e "/etc/janus/$1" ] || $abandon; then return 0; fi
    kept=$(directories "$1")
    janus deploy directories --output plain "/etc/janus/$1" | while IFS= read -r path; do
        [ ! -e "$path/meta.properties" ] || printf '%s\n' "$kept" | grep -qxF "$path" ||
            fail "$1 no longer lists $path, which has data; add it, or run $abandon_command to go on without it"
    done
    key='^ *metadata\.log\.dir'
    [ "$1" != controller.properties ] || [ "$(grep "$key" "$1")" = "$(grep "$key" "/etc/janus/$1")" ] ||
        fail "$1 changes metadata.log.dir; stop the controller, move its data, and run $abandon_command"
}

# new_disks ROLE: prints the unformatted directories that the installed file does not list.
new_disks() {
    [ -e "/etc/janus/$1.properties" ] || return 0
    old=$(janus deploy directories --data-only --output plain "/etc/janus/$1.properties" 2>/dev/null) || return 0
    janus deploy directories --data-only --output plain "$1.properties" | while IFS= read -r path; do
        if [ -e "$path/meta.properties" ] || printf '%s\n' "$old" | grep -qxF "$path"; then continue; fi
        # Formatting takes every empty directory.
        printf '%s\n' "$old" | while IFS= read -r other; do
            [ -e "$other/meta.properties" ] || fail "$other has no data; mount or replace that disk before you add $path"
        done
        printf '%s\n' "$path"
    done
}

# run_check ROLE CONFIG: runs the server's own checks, as its user and with its environment.
run_check() {
    pid=0
    if $start || $strict; then pid=$(systemctl show --property MainPID --value "janus-$1"); fi
    if [ "${pid:-0}" = 0 ] && grep -q '^ *config\.providers' "$2"; then
        echo "warning: $origin/$1.properties is not checked, because its config providers need a running server" >&2
        return 0
    fi
    set -- "$checker" deploy check --quiet "$1" "$2" --cluster-id "$cluster_id"
    [ "${pid:-0}" = 0 ] || set -- "$@" --environment "/proc/$pid/environ"
    if $is_set_up; then set -- runuser -u janus -- "$@"; fi
    (cd / && "$@" >/dev/null)
}

# check_server ROLE: fails if the server would not start with its new files.
check_server() {
    checker=$(command -v janus)
    "$checker" deploy check --help >/dev/null 2>&1 ||
        fail "$checker is older than 0.5.0; see docs/operations/upgrading.md"
    group=root staged=$work/$1
    if $is_set_up; then group=janus; fi
    install -d -m 750 -g $group "$staged"
    install -m 640 -g $group "$1.properties" "$staged/"
    for file in $credentials; do
        if stays "$file" "/etc/janus/$file"; then continue; fi
        install -m 640 -g $group "$file" "$staged/"
        sed -E -i "s,/etc/janus/$file([^A-Za-z0-9._@-]|\$),$staged/$file\1,g" "$staged/$1.properties"
    done
    run_check "$1" "$staged/$1.properties" 2>"$work/errors" && status=0 || status=$?
    # Status 3 is a doubt about the certificates. It stops nothing if the installed files raise one too.
    if [ "$status" = 3 ] && [ -e "/etc/janus/$1.properties" ]; then
        run_check "$1" "/etc/janus/$1.properties" 2>/dev/null || [ $? != 3 ] || status=0
    fi
    errors=$(sed -e "s,$staged/$1.properties,$origin/$1.properties,g" -e "s,$staged/,/etc/janus/,g" \
        -e 's/^error: //' -e 's/^warning: //' "$work/errors")
    [ "$status" = 0 ] || fail "the $1 cannot run with its new files: $errors"
    [ -z "$errors" ] || echo "warning: $errors" >&2
}

# A second machine with the same files would compete for the broker id. Behind NAT, no address matches either.
check_host() {
    [ -e host ] || return 0
    host=$(cat host)
    for address in "$host" $(getent ahosts "$host" | cut -d ' ' -f 1); do
        case $address in 127.* | ::1) return 0 ;; esac
        case " $(hostname -I) " in *" $address "*) return 0 ;; esac
    done
    # shellcheck disable=SC2016
    if timeout 2 bash -c ': <"/dev/tcp/$0/9094" || : <"/dev/tcp/$0/9093"' "$host" 2>/dev/null; then
        fail "these files are for $host, which is another machine and already runs a server; if it is a proxy for this machine, delete $PWD/host"
    fi
    echo "warning: $host is not an address of this machine; other hosts must reach it under that name" >&2
}

# Sets java and class_path. A server that is installed keeps those that it has.
locate_zookeeper() {
    if $has_zookeeper; then
        unit=/etc/systemd/system/zookeeper.service
        java=$(sed -n 's,^ExecStart=\([A-Za-z0-9/._+-]*\) .*,\1,p' $unit 2>/dev/null) || true
        class_path=$(sed -n 's,^ExecStart=.* -cp \([A-Za-z0-9/._+:*-]*\) .*,\1,p' $unit 2>/dev/null) || true
        if [ -e $unit ]; then return 0; fi
    fi
    found=$(sh find-zookeeper)
    java=$(echo "$found" | head -n 1) class_path=$(echo "$found" | tail -n 1)
    for path in "$java" "$class_path"; do
        # The unit hides home and temporary directories, and systemd interprets other characters.
        if echo "$path" | grep -qE '^/(home|root|tmp|var/tmp)/|^[^/]|[^A-Za-z0-9/._+:*-]'; then
            fail "the ZooKeeper service cannot use $path; install it in /opt, and set JAVA_HOME or ZOOKEEPER_HOME to that absolute path"
        fi
    done
    case $class_path in *'*') class_path=/etc/zookeeper/logging:$class_path ;; esac
}

check() {
    for program in janus janus-broker janus-controller; do
        command -v $program >/dev/null || fail "$program is not in the PATH; install Janus first"
    done
    if [ -e zoo.cfg ]; then locate_zookeeper; fi
    list_files >"$work/files"
    for_each_file check_edit
    for role in $roles; do
        selects "$role" || continue
        directories "$role.properties" >/dev/null
        keeps_data "$role.properties"
        # A restore sets up a host before it has all keys.
        if $plan || { $is_set_up && ! $strict; }; then check_server "$role"; fi
    done
    if [ -e zoo.cfg ] && ! $has_zookeeper && [ -d /var/lib/zookeeper/version-2 ]; then
        keep myid /var/lib/zookeeper/myid
        [ -e /etc/zookeeper/zoo.cfg ] || fail '/var/lib/zookeeper has the data of another ensemble'
    fi
}

# print_change PART FILE TARGET
print_change() {
    if ! is_current "$2" "$3"; then
        echo "file $1 $2 $3"
    elif ! cmp -s "$3" "$originals/$2"; then
        echo 'outdated copies'
    fi
}

print_plan() {
    for_each_file print_change
    for file in $copies; do
        if [ -e "$file" ] || [ -e "/etc/janus/$file" ]; then cmp -s "$file" "/etc/janus/$file" || echo 'outdated copies'; fi
    done
    if [ -e janus-backup.timer ]; then
        systemctl is-active --quiet janus-backup.timer || echo 'file other janus-backup.timer /etc/systemd/system/janus-backup.timer'
    elif [ -e $originals/janus-backup.timer ]; then
        echo 'file other janus-backup.timer /etc/systemd/system/janus-backup.timer'
    fi
    for role in $roles; do
        target=/etc/systemd/system/janus-$role.service.d/directories.conf
        drop_in "$role" "$role.properties" | cmp -s - "$target" || echo "file $role directories.conf $target"
        disks=$(new_disks "$role")
        [ -z "$disks" ] || printf '%s\n' "$disks" | sed 's/^/format /'
    done
}

install_zookeeper() {
    getent passwd zookeeper >/dev/null ||
        useradd --system --user-group --home-dir /var/lib/zookeeper --shell /usr/sbin/nologin zookeeper
    [ -d /etc/zookeeper ] || install -d -m 755 /etc/zookeeper
    [ -d /var/lib/zookeeper ] || install -d -m 750 -o zookeeper -g zookeeper /var/lib/zookeeper
    case $class_path in /etc/zookeeper/logging:*)
        install -d -m 755 /etc/zookeeper/logging
        install -m 644 logback.xml log4j.properties /etc/zookeeper/logging/
        ;;
    esac
    cat myid >/var/lib/zookeeper/myid
    chmod 644 /var/lib/zookeeper/myid
}

install_copies() {
    for file in $copies; do
        if [ ! -e "$file" ]; then
            rm -f "/etc/janus/$file"
        elif ! cmp -s "$file" "/etc/janus/$file"; then
            install -m 644 "$file" /etc/janus/
        fi
    done
    chmod 700 /etc/janus/start
    for link in zoo.cfg:zoo.cfg zookeeper-jaas.conf:jaas.conf; do
        file=${link%:*}
        if [ -e "$file" ]; then
            [ -e "/etc/janus/$file" ] || ln -sf "/etc/zookeeper/${link#*:}" "/etc/janus/$file"
        elif [ -L "/etc/janus/$file" ]; then
            rm "/etc/janus/$file"
        fi
    done
}

# A role that the deployment has taken from this host must not return at the next boot.
retire_roles() {
    for role in controller broker; do
        if [ -e $role.properties ] || [ ! -e /etc/janus/$role.properties ]; then continue; fi
        if [ "$(systemctl is-active janus-$role)" = active ]; then
            echo "warning: janus-$role runs, but this host no longer has a $role; remove it from the cluster, stop it, and run $0 --update" >&2
        else
            systemctl disable janus-$role
            mv /etc/janus/$role.properties /etc/janus/$role.properties.old
        fi
    done
}

install_janus() {
    getent passwd janus >/dev/null ||
        useradd --system --user-group --home-dir /var/lib/janus --shell /usr/sbin/nologin janus
    install -d -m 755 /etc/janus
    install -d -m 750 -o janus -g janus /var/lib/janus
    for role in $roles; do
        selects "$role" || continue
        if [ ! -e "/etc/janus/$role.properties" ] || { $strict && [ -n "$(new_disks "$role")" ]; }; then
            touch "/etc/janus/$role.unformatted"
        fi
    done
}

# Units that this script has not installed are the operator's own, and stay.
remove_backup_units() {
    [ -e $originals/janus-backup.timer ] || return 0
    [ ! -e /etc/systemd/system/janus-backup.timer ] || systemctl disable --now janus-backup.timer
    for unit in $backup_units; do
        rm -f "/etc/systemd/system/$unit" "$originals/$unit"
    done
}

# Prints the mount units of a directory and of those above it. Most do not exist, which systemd ignores.
mount_units() {
    command -v systemd-escape >/dev/null || return 0
    while IFS= read -r path; do
        while [ "$path" != / ]; do
            systemd-escape --path --suffix=mount "$path"
            path=$(dirname "$path")
        done
    done | sort -u
}

# drop_in ROLE CONFIG: prints what the unit needs to know about the directories.
# A server starts after its disks are mounted, but does not require them, so that it survives the loss of one.
# The units make the rest of the file system read-only. With "-", the server reports a missing directory itself.
drop_in() {
    paths=$(directories "$2")
    echo "# Written by the start script of the deployment, from /etc/janus/$1.properties."
    echo '[Unit]'
    printf '%s\n' "$paths" | mount_units | sed 's/^/After=/'
    echo '[Service]'
    printf '%s\n' "$paths" | sed 's/%/%%/g; s/.*/ReadWritePaths="-&"/'
}

allow_writes() {
    target=/etc/systemd/system/janus-$1.service.d/directories.conf
    drop_in "$1" "/etc/janus/$1.properties" >"$work/drop-in"
    cmp -s "$work/drop-in" "$target" || install -D -m 644 "$work/drop-in" "$target"
}

# Takes only empty directories, so that a mistyped path cannot change the owner of other data.
take_ownership() {
    directories "/etc/janus/$1.properties" | while IFS= read -r path; do
        if [ ! -e "$path" ] || [ -z "$(find "$path/" -mindepth 1 -maxdepth 1 ! -name lost+found)" ]; then
            install -d -m 750 -o janus -g janus "$path"
        fi
    done
}

format_role() {
    trap 'rm -rf "$work" /etc/janus/admin.password' EXIT
    role=$1
    set -- --config "/etc/janus/$role.properties" --cluster-id "$cluster_id" --ignore-formatted
    if [ "$role" = controller ] && [ -e admin.password ]; then
        install -m 640 -g janus admin.password /etc/janus/
        set -- "$@" --add-scram 'SCRAM-SHA-512=[name=admin,passwordfile=/etc/janus/admin.password]'
    fi
    (cd / && runuser -u janus -- "$(command -v janus)" format "$@")
    rm -f "/etc/janus/$role.unformatted"
}

# systemd reports success as soon as a process exists, so check that each one stays.
start_units() {
    systemctl daemon-reload
    started=
    for unit in $units; do
        systemctl enable --now "$unit"
        started="$started $unit=$(systemctl show --property MainPID --value "$unit")"
    done
    [ ! -e /etc/janus/janus-backup.timer ] || systemctl enable --now janus-backup.timer
    sleep 2
    for entry in $started; do
        unit=${entry%=*} pid=${entry#*=}
        if [ "$pid" = 0 ] || [ "$pid" != "$(systemctl show --property MainPID --value "$unit")" ]; then
            journalctl --unit "$unit" --lines 10 --no-pager >&2 || true
            fail "$unit exited after its start; see journalctl --unit $unit"
        fi
    done
}

is_set_up=false has_zookeeper=false
if [ -e /etc/janus/cluster-id ]; then
    is_set_up=true
    [ ! -e /etc/zookeeper/zoo.cfg ] || has_zookeeper=true
    cmp -s cluster-id /etc/janus/cluster-id ||
        fail "this host belongs to cluster $(cat /etc/janus/cluster-id), not to $cluster_id"
    for role in $roles; do
        if [ -e "/etc/janus/$role.properties" ]; then
            [ "$(grep '^node.id=' "$role.properties")" = "$(grep '^node.id=' "/etc/janus/$role.properties")" ]
        else
            [ ! -e host ] || [ ! -e /etc/janus/host ] || cmp -s host /etc/janus/host
        fi || fail 'this host was set up with the files of another host'
    done
else
    check_host
    update=true format=true
fi
if $update; then
    check
    if $plan; then
        print_plan
        exit 0
    fi
    if [ -e zoo.cfg ] && ! $has_zookeeper && selects zookeeper; then install_zookeeper; fi
    install_janus
    for_each_file install_file
    if selects other; then install_copies; fi
    if [ ! -e janus-backup.timer ] && { $start || [ "$only" = other ]; }; then remove_backup_units; fi
    if [ "$only" = other ]; then
        (
            only=''
            for_each_file record_original
        )
        systemctl daemon-reload
        [ ! -e janus-backup.timer ] || systemctl enable --now janus-backup.timer
    fi
    if $start; then retire_roles; fi
    units=$new_units
elif [ -n "$new_units" ]; then
    fail "this host has a new server; run $0 --update"
else
    echo "this host is already set up; $0 --update installs changed files" >&2
fi
for role in $roles; do
    selects "$role" || continue
    allow_writes "$role"
    if $update || $format; then take_ownership "$role"; fi
    # A server is formatted once, so that an unmounted disk is never taken for a new one.
    if $format || [ -e "/etc/janus/$role.unformatted" ]; then format_role "$role"; fi
done
cmp -s cluster-id /etc/janus/cluster-id || install -m 644 cluster-id /etc/janus/
if $start; then start_units; fi
