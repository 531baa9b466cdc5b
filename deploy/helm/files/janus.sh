#!/bin/sh
# janus.sh broker | controller: starts the server of this pod.
# janus.sh mirror NAME FLAG...: starts the copier of this pod.
# janus.sh backup ID HOST FLAG...: backs up the broker whose volume this pod has.
# janus.sh restore ROLE CONTROLLERS FLAG...: restores the server of this pod, if its volume and its cluster are new.
# janus.sh gate ROLE: succeeds once an update may stop the next lower pod.
# janus.sh check ROLE ID [FLAG] | switch MODE [CONNECT] | drain RATE SECONDS ID... | remove ID...: a step of an upgrade.
set -eu
secrets=/etc/janus/secrets tls=/etc/janus/tls config=/tmp/server.properties

# Escapes the text between the quotes of a JAAS option.
escape() {
    sed 's/[\\"]/\\&/g' "$1"
}

write_logins() {
    cat >/tmp/client.properties <<END
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="$(escape $secrets/admin-password | sed 's/\\/&&/g')";
ssl.truststore.type=PEM
ssl.truststore.location=$tls/ca.crt
ssl.keystore.type=PEM
ssl.keystore.location=$tls/tls-combined.pem
END
    cat >/tmp/jaas.conf <<END
Client {
  org.apache.zookeeper.server.auth.DigestLoginModule required username="janus" password="$(escape $secrets/zookeeper-password)";
};
END
}

own_properties() {
    echo "node.id=$ID"
    if [ "$1" = controller ]; then
        echo "advertised.listeners=CONTROLLER://$HOST:9093"
        return
    fi
    port=9095
    [ -z "${NODE_PORT_BASE:-}" ] || port=$((NODE_PORT_BASE + ID))
    echo "advertised.listeners=CLIENT://$HOST:9092,REPLICATION://$HOST:9094${EXTERNAL_HOST:+,EXTERNAL://$EXTERNAL_HOST:$port}"
    [ -z "${NEEDS_RACK:-}" ] ||
        echo "broker.rack=${RACK:?this pod has no label topology.kubernetes.io/zone; racks.enabled needs Kubernetes 1.35}"
}

write_config() {
    { cat "/etc/janus/chart/$1.properties" && echo && own_properties "$1"; } >$config
}

serve() {
    role=$1
    write_config "$role"
    set -- --config $config --cluster-id "$(cat $secrets/cluster-id)" --ignore-formatted
    [ "$role" != controller ] || [ ! -d $tls ] ||
        set -- "$@" --add-scram "SCRAM-SHA-512=[name=admin,passwordfile=$secrets/admin-password]"
    janus format --quiet "$@" >/dev/null
    exec "janus-$role" $config
}

back_up() {
    ID=$1 HOST=$2
    shift 2
    write_config broker
    # The broker is in another pod.
    sed -i "/^listeners=/s,REPLICATION://:,REPLICATION://$HOST:," $config
    # A restore needs the Secret.
    for file in "$secrets"/*; do set -- "$@" --include "$file"; done
    exec janus backup --broker $config "$@"
}

# Whether the cluster runs without waiting for this server's part. A restored cluster lists a broker without a host
# until that broker has started once.
runs_without_restore() {
    status=$(janus status -o json --controllers "$2" --cluster-id "$(cat $secrets/cluster-id)" 2>/dev/null) || true
    echo "$status" | grep -q '"controller":{.*"topics":[0-9]' || return 1
    [ "$1" = controller ] || ! echo "$status" | grep -q "{\"id\":$ID,[^{}]*\"host\":\"\""
}

restore() {
    role=$1 controllers=$2 directory=/var/lib/janus/$1
    shift 2
    if [ ! -e "$directory/unfinished-restore" ]; then
        # A restore that was interrupted at once has only formatted the directory.
        if [ -d "$directory" ] && [ -n "$(find "$directory" -mindepth 1 ! -name 'meta.properties*' ! -name .lock -print -quit)" ]; then
            echo "not restored: the volume has data"
            return
        elif runs_without_restore "$role" "$controllers"; then
            echo "not restored: the cluster runs, so this server starts empty"
            return
        fi
    fi
    write_config "$role"
    exec janus restore "--$role" $config "$@"
}

switch_mode() {
    status=$(janus mode status -o json)
    case $status in *"\"mode\":\"$1\""*) return ;; esac
    janus mode switch --to "$1" ${2:+--zookeeper "$2"}
}

# The cluster may lack the server, as with an ensemble that it does not use.
can_stop() {
    janus can-stop --allow-absent "$@"
}

check() {
    can_stop "$@" --wait --timeout 15 && return
    echo "no pod was replaced; repair the cluster, or accept an outage with --set upgrade.check=none" >&2
    exit 1
}

# Stays open, so that a later failure of another server does not make this pod unready.
gate() {
    case $ID in 1 | 101) return ;; esac
    [ ! -e /tmp/open ] || return 0
    # Time for clients and the other servers to reconnect before the next pod stops. Some versions of Kubernetes
    # ignore minReadySeconds in a parallel StatefulSet.
    sleep 3
    [ "$(cat /etc/janus/chart/upgrade.check)" = none ] || can_stop "$1" $((ID - 1)) --allow-downtime --timeout 15
    touch /tmp/open
}

drain() {
    throttle=$1 seconds=$2
    shift 2
    # Continuous balancing may be finishing a move.
    attempts=0
    while :; do
        moves=$(janus topics move --cancel --dry-run -o json)
        case $moves in *'"topic"'*) ;; *) break ;; esac
        if [ $((attempts += 1)) -gt 15 ]; then
            echo "partitions are being reassigned; wait for that, or run: janus topics move --cancel" >&2
            exit 1
        fi
        sleep 2
    done
    leaving=$* deadline=$(($(date +%s) + seconds))
    trap cancel_drain EXIT
    for id; do janus brokers cordon "$id"; done
    for id; do
        left=$((deadline - $(date +%s)))
        timeout $((left > 0 ? left : 1)) janus brokers drain "$id" --throttle "$throttle"
    done
    trap - EXIT
}

cancel_drain() {
    [ $? != 124 ] || echo "the drain outlasted upgrade.drainTimeoutSeconds; raise that and Helm's --timeout" >&2
    set +e
    janus topics move --cancel
    for id in $leaving; do janus brokers uncordon "$id"; done
    exit 1
}

# A broker can be removed once its pod has stopped.
remove() {
    for id; do
        attempts=0
        until janus brokers remove "$id" --yes; do
            [ $((attempts += 1)) -lt 150 ]
            sleep 1
        done
    done
}

(umask 077 && { [ ! -d $tls ] || write_logins; })
command=$1
shift
case $command in
broker | controller) serve "$command" ;;
mirror) exec janus mirror run "$@" ;;
backup) back_up "$@" ;;
restore) restore "$@" ;;
gate) gate "$@" ;;
check) check "$@" ;;
switch) switch_mode "$@" ;;
drain) drain "$@" ;;
remove) remove "$@" ;;
*) echo "unknown command: $command" >&2 && exit 2 ;;
esac
