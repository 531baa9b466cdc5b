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

check() {
    for program in janus janus-broker janus-controller; do
        command -v $program >/dev/null || fail "$program is not in the PATH; install Janus first"
    done
    for file in secret broker.properties controller.properties server.pem ca.pem jaas.conf; do
        keep $file /etc/janus/$file
    done
    [ -e zoo.cfg ] || return 0
    [ -e /usr/share/java/zookeeper.jar ] ||
        fail 'ZooKeeper is missing; run: apt-get install --no-install-recommends zookeeper'
    keep zoo.cfg /etc/zookeeper/zoo.cfg
    keep zookeeper-jaas.conf /etc/zookeeper/jaas.conf
    keep zookeeper.service /etc/systemd/system/zookeeper.service
    [ ! -d /var/lib/zookeeper/version-2 ] || keep myid /var/lib/zookeeper/myid
    [ ! -d /var/lib/zookeeper/version-2 ] || [ -e /etc/zookeeper/zoo.cfg ] ||
        fail '/var/lib/zookeeper has the data of another ensemble'
}

install_zookeeper() {
    install -m 644 zoo.cfg /etc/zookeeper/zoo.cfg
    install -m 644 zookeeper.service /etc/systemd/system/
    cat myid >/var/lib/zookeeper/myid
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
