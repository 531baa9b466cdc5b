#!/bin/bash
# Succeeds if an update may stop the next lower ZooKeeper server: all others must be leader or follower.
set -eu
chart=/etc/janus/chart
[ "$ID" != 1 ] && [ "$(cat $chart/upgrade.check)" != none ] || exit 0
sed -n "/^server\.$((ID - 1))=/d; s/^server\.[0-9]*=\([^:]*\):.*/\1/p" $chart/zoo.cfg | while read -r host; do
    { echo srvr >&3 && grep -q ^Mode <&3; } 3<>"/dev/tcp/$host/2181" || { echo "$host is not in the quorum" && exit 1; }
done
