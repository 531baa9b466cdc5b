#!/bin/sh
# janus.sh broker | controller: starts the server of this pod.
# janus.sh switch MODE [CONNECT] | drain ID... | remove ID...: a step of an upgrade.
set -eu
secrets=/etc/janus/secrets tls=/etc/janus/tls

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

serve() {
    role=$1 config=/tmp/server.properties
    { cat "/etc/janus/chart/$role.properties" && echo && own_properties "$role"; } >$config
    set -- --config $config --cluster-id "$(cat $secrets/cluster-id)" --ignore-formatted
    [ "$role" != controller ] || [ ! -d $tls ] ||
        set -- "$@" --add-scram "SCRAM-SHA-512=[name=admin,passwordfile=$secrets/admin-password]"
    janus format --quiet "$@" >/dev/null
    exec "janus-$role" $config
}

switch_mode() {
    status=$(janus mode status -o json)
    case $status in *"\"mode\":\"$1\""*) return ;; esac
    janus mode switch --to "$1" ${2:+--zookeeper "$2"}
}

drain() {
    for id; do janus brokers cordon "$id"; done
    for id; do
        janus brokers drain "$id" || {
            for cordoned; do janus brokers uncordon "$cordoned"; done
            exit 1
        }
    done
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
switch) switch_mode "$@" ;;
drain) drain "$@" ;;
remove) remove "$@" ;;
*) echo "unknown command: $command" >&2 && exit 2 ;;
esac
