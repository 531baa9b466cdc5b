#!/bin/sh
# Installs this host's files, formats its data directories and starts its servers. Run it as root.
# With --no-start it stops before the last step. On a host that is already set up, it only starts the servers.
set -eu
cd "$(dirname "$0")"
fail() {
    echo "error: $1" >&2
    exit 1
}
case "$*" in '' | --no-start) ;; *) fail "usage: $0 [--no-start]" ;; esac
[ "$(id -u)" = 0 ] || fail 'run this script as root'
roles=broker units=janus-broker
[ ! -e controller.properties ] || roles="controller $roles" units="janus-controller $units"
[ ! -e zoo.cfg ] || units="zookeeper $units"
cluster_id=$(cat cluster-id)

# keep FILE TARGET: fails if TARGET exists with other contents.
keep() {
    [ ! -e "$1" ] || [ ! -e "$2" ] || cmp -s "$1" "$2" ||
        fail "$2 differs from $PWD/$1; move it aside if this host no longer needs it"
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

check() {
    for program in janus janus-broker janus-controller; do
        command -v $program >/dev/null || fail "$program is not in the PATH; install Janus first"
    done
    for file in secret broker.properties controller.properties server.pem ca.pem jaas.conf; do
        keep $file /etc/janus/$file
    done
    [ -e zoo.cfg ] || return 0
    locate_zookeeper
    keep zoo.cfg /etc/zookeeper/zoo.cfg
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
    install -m 644 zoo.cfg /etc/zookeeper/zoo.cfg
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

install_janus() {
    getent passwd janus >/dev/null ||
        useradd --system --user-group --home-dir /var/lib/janus --shell /usr/sbin/nologin janus
    install -d -m 755 /etc/janus
    install -d -m 750 -o janus -g janus /var/lib/janus
    for file in secret server.pem ca.pem jaas.conf; do
        [ ! -e $file ] || install -m 640 -g janus $file /etc/janus/
    done
    for role in $roles; do
        install -m 644 "$role.properties" /etc/janus/
        unit=janus-$role.service
        if [ ! -e "/usr/lib/systemd/system/$unit" ] && [ ! -e "/usr/local/lib/systemd/system/$unit" ] &&
            [ ! -e "/etc/systemd/system/$unit" ]; then
            sed "s,/usr/local/bin/janus-$role,$(command -v "janus-$role")," "$unit" >"/etc/systemd/system/$unit"
        fi
    done
}

format() {
    trap 'rm -f /etc/janus/admin.password' EXIT
    for role in $roles; do
        set -- --config "/etc/janus/$role.properties" --cluster-id "$cluster_id" --ignore-formatted
        if [ "$role" = controller ] && [ -e admin.password ]; then
            install -m 640 -g janus admin.password /etc/janus/
            set -- "$@" --add-scram 'SCRAM-SHA-512=[name=admin,passwordfile=/etc/janus/admin.password]'
        fi
        (cd / && runuser -u janus -- "$(command -v janus)" format "$@")
    done
}

# A host is formatted once, so that an unmounted disk is never taken for a new one.
if [ -e /etc/janus/cluster-id ]; then
    cmp -s cluster-id /etc/janus/cluster-id ||
        fail "this host belongs to cluster $(cat /etc/janus/cluster-id), not to $cluster_id"
    [ "$(grep '^node.id=' broker.properties)" = "$(grep '^node.id=' /etc/janus/broker.properties)" ] ||
        fail 'this host was set up with the files of another host'
    echo 'this host is already set up; to change its configuration, edit the files in /etc/janus' >&2
else
    check
    [ ! -e zoo.cfg ] || install_zookeeper
    install_janus
    format
    install -m 644 cluster-id /etc/janus/
fi
[ $# = 0 ] || exit 0
systemctl daemon-reload
for unit in $units; do
    systemctl enable --now "$unit"
done
