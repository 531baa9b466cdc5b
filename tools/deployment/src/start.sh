#!/bin/sh
# Installs this host's files, formats its data directories and starts its servers. Run it as root.
# On a host that is already set up, it only starts the servers. It never stops or restarts one.
#   --update     installs changed files, and starts only the servers that are new on this host
#   --overwrite  like --update, and replaces files that were edited on this host or that list other data directories
#   --format     also formats new or replaced disks
#   --no-start   does not call systemd
set -eu
cd "$(dirname "$0")"
fail() {
    echo "error: $1" >&2
    exit 1
}
update=false overwrite=false format=false start=true
for flag; do
    case $flag in
    --update) update=true ;;
    --overwrite) update=true overwrite=true ;;
    --format) format=true ;;
    --no-start) start=false ;;
    *) fail "usage: $0 [--update | --overwrite] [--format] [--no-start]" ;;
    esac
done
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

# keep FILE TARGET: fails if TARGET exists with other contents.
keep() {
    [ ! -e "$1" ] || [ ! -e "$2" ] || cmp -s "$1" "$2" ||
        fail "$2 differs from $PWD/$1; move it aside if this host no longer needs it"
}

# replaceable FILE TARGET: fails if installing FILE would discard an edit of TARGET.
replaceable() {
    if [ -e "$2" ] && ! cmp -s "$1" "$2" && ! cmp -s "$originals/$1" "$2" && ! $overwrite; then
        $is_set_up || keep "$1" "$2"
        fail "$2 may have been edited on this host; compare it with $PWD/$1, add the settings that you need to the deployment, and run $0 --overwrite"
    fi
}

# replace FILE TARGET: installs FILE, and keeps the previous version and its permissions.
replace() {
    if [ ! -e "$2" ]; then
        install -m 644 "$1" "$2"
    elif ! cmp -s "$1" "$2"; then
        cp -p "$2" "$2.old"
        cp -p "$2" "$2.new"
        cat "$1" >"$2.new"
        mv "$2.new" "$2"
        echo "updated $2; restart its server to apply the change" >&2
    fi
    install -D -m 600 "$1" "$originals/$1"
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
    if [ ! -e "/etc/janus/$1" ] || $overwrite; then return 0; fi
    kept=$(directories "$1")
    janus deploy directories --output plain "/etc/janus/$1" | while IFS= read -r path; do
        [ ! -e "$path/meta.properties" ] || printf '%s\n' "$kept" | grep -qxF "$path" ||
            fail "$1 no longer lists $path, which has data; add it, or run $0 --overwrite to go on without it"
    done
    key='^ *metadata\.log\.dir'
    [ "$1" != controller.properties ] || [ "$(grep "$key" "$1")" = "$(grep "$key" "/etc/janus/$1")" ] ||
        fail "$1 changes metadata.log.dir; stop the controller, move its data, and run $0 --overwrite"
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

# Sets java and class_path.
locate_zookeeper() {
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

zookeeper_unit() {
    sed -e "s,^ExecStart=/usr/bin/java ,ExecStart=$java ," \
        -e "s, -cp /usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar , -cp $class_path ," zookeeper.service
}

backup_unit() {
    sed "s,^ExecStart=/usr/local/bin/janus ,ExecStart=$(command -v janus) ," "$1"
}

check() {
    for program in janus janus-broker janus-controller; do
        command -v $program >/dev/null || fail "$program is not in the PATH; install Janus first"
    done
    for file in secret server.pem ca.pem jaas.conf; do
        $is_set_up || keep $file /etc/janus/$file
    done
    for role in $roles; do
        replaceable "$role.properties" "/etc/janus/$role.properties"
        directories "$role.properties" >/dev/null
        keeps_data "$role.properties"
    done
    for unit in $backup_units; do
        installed=/etc/systemd/system/$unit
        if [ ! -e "$unit" ] || [ ! -e "$installed" ] || $overwrite; then continue; fi
        cmp -s "$originals/$unit" "$installed" || backup_unit "$unit" | cmp -s - "$installed" ||
            fail "$installed was written or edited on this host; compare it with $PWD/$unit, and run $0 --overwrite"
    done
    [ -e zoo.cfg ] || return 0
    replaceable zoo.cfg /etc/zookeeper/zoo.cfg
    ! $has_zookeeper || return 0
    locate_zookeeper
    keep zookeeper-jaas.conf /etc/zookeeper/jaas.conf
    installed=/etc/systemd/system/zookeeper.service
    [ ! -e $installed ] || zookeeper_unit | cmp -s - $installed ||
        fail "$installed differs from $PWD/zookeeper.service; move it aside if this host no longer needs it"
    [ ! -d /var/lib/zookeeper/version-2 ] || keep myid /var/lib/zookeeper/myid
    [ ! -d /var/lib/zookeeper/version-2 ] || [ -e /etc/zookeeper/zoo.cfg ] ||
        fail '/var/lib/zookeeper has the data of another ensemble'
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
    zookeeper_unit | install -m 644 /dev/stdin /etc/systemd/system/zookeeper.service
    cat myid >/var/lib/zookeeper/myid
    chmod 644 /var/lib/zookeeper/myid
    [ ! -e zookeeper-jaas.conf ] || install -m 640 -g zookeeper zookeeper-jaas.conf /etc/zookeeper/jaas.conf
}

# install_credential FILE: a renewed certificate replaces the one that this script installed. Any other difference may
# be a rotation on this host, so that file stays.
install_credential() {
    target=/etc/janus/$1
    if ! $is_set_up || [ ! -e "$target" ]; then
        install -m 640 -g janus "$1" "$target"
    elif [ "$1" = server.pem ] && ! cmp -s "$1" "$target" && cmp -s "$originals/$1" "$target"; then
        install -m 640 -g janus "$1" "$target.new"
        mv "$target.new" "$target"
        echo "updated $target" >&2
    elif ! cmp -s "$1" "$target"; then
        echo "warning: $target differs from $PWD/$1, and stays; if it is outdated, copy that file over it" >&2
        return
    fi
    [ "$1" != server.pem ] || install -D -m 600 "$1" "$originals/$1"
}

# Completes /etc/janus to a directory like this one, so that a backup of it can set up a new machine.
install_script() {
    for file in start host sysctl.conf myid find-zookeeper logback.xml log4j.properties zookeeper.service \
        janus-broker.service janus-controller.service janus-backup.service janus-backup.timer; do
        if [ ! -e $file ]; then
            rm -f /etc/janus/$file
        elif ! cmp -s $file /etc/janus/$file; then
            install -m 644 $file /etc/janus/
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
    for file in secret server.pem ca.pem jaas.conf; do
        [ ! -e $file ] || install_credential $file
    done
    for role in $roles; do
        [ -e "/etc/janus/$role.properties" ] || touch "/etc/janus/$role.unformatted"
        replace "$role.properties" "/etc/janus/$role.properties"
        unit=janus-$role.service
        if [ ! -e "/usr/lib/systemd/system/$unit" ] && [ ! -e "/usr/local/lib/systemd/system/$unit" ] &&
            [ ! -e "/etc/systemd/system/$unit" ]; then
            sed "s,/usr/local/bin/janus-$role,$(command -v "janus-$role")," "$unit" >"/etc/systemd/system/$unit"
        fi
    done
}

install_backup_units() {
    for unit in $backup_units; do
        backup_unit "$unit" | install -m 644 /dev/stdin "/etc/systemd/system/$unit"
        install -D -m 600 "/etc/systemd/system/$unit" "$originals/$unit"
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

# A server starts after its disks are mounted, but does not require them, so that it survives the loss of one.
# The units make the rest of the file system read-only. With "-", the server reports a missing directory itself.
allow_writes() {
    paths=$(directories "/etc/janus/$1.properties")
    mkdir -p "/etc/systemd/system/janus-$1.service.d"
    {
        echo "# Written by the start script of the deployment, from /etc/janus/$1.properties."
        echo '[Unit]'
        printf '%s\n' "$paths" | mount_units | sed 's/^/After=/'
        echo '[Service]'
        printf '%s\n' "$paths" | sed 's/%/%%/g; s/.*/ReadWritePaths="-&"/'
    } >"/etc/systemd/system/janus-$1.service.d/directories.conf"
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
    trap 'rm -f /etc/janus/admin.password' EXIT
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
    if [ -e zoo.cfg ]; then
        $has_zookeeper || install_zookeeper
        replace zoo.cfg /etc/zookeeper/zoo.cfg
    fi
    install_janus
    install_script
    if [ -e janus-backup.timer ]; then
        install_backup_units
    elif $start; then
        remove_backup_units
    fi
    if $start; then retire_roles; fi
    units=$new_units
elif [ -n "$new_units" ]; then
    fail "this host has a new server; run $0 --update"
else
    echo "this host is already set up; $0 --update installs changed files" >&2
fi
for role in $roles; do
    allow_writes "$role"
    if $update || $format; then take_ownership "$role"; fi
    # A server is formatted once, so that an unmounted disk is never taken for a new one.
    if $format || [ -e "/etc/janus/$role.unformatted" ]; then format_role "$role"; fi
done
cmp -s cluster-id /etc/janus/cluster-id || install -m 644 cluster-id /etc/janus/
if $start; then start_units; fi
