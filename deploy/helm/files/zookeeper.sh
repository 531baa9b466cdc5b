#!/bin/sh
# Starts the ZooKeeper server of this pod.
set -eu
echo "$ID" >/data/myid
flags='-Xms64m -Xmx512m -Dzookeeper.fastleader.maxNotificationInterval=400'
if [ -n "${PASSWORD:-}" ]; then
    escaped=$(printf %s "$PASSWORD" | sed 's/[\\"]/\\&/g')
    printf '%s { org.apache.zookeeper.server.auth.DigestLoginModule required %s="%s"; };\n' \
        Server user_janus "$escaped" QuorumServer user_janus "$escaped" \
        QuorumLearner 'username="janus" password' "$escaped" >/tmp/jaas.conf
    flags="$flags -Djava.security.auth.login.config=/tmp/jaas.conf"
fi
JVMFLAGS=$flags JMXDISABLE=true ZOO_LOG_DIR=/tmp exec zkServer.sh start-foreground /etc/janus/chart/zoo.cfg
