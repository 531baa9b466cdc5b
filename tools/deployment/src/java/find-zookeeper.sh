#!/bin/sh
# find-zookeeper [ROOT]: prints the java program and ZooKeeper's class path, one per line.
# It searches the same places as `janus up`. The usual locations are relative to ROOT.
set -eu
root=${1-}
searched=

java_at() {
    [ -f "$1" ] && [ -x "$1" ] || return 1
    # The unit hides home and temporary directories, and systemd interprets other characters.
    for path in "$1" "$(readlink -f "$1")"; do
        case ${path#"$root"/} in "$path" | home/* | root/* | tmp/* | var/tmp/* | *[!A-Za-z0-9/._+:-]*)
            echo "skipping $1, which the ZooKeeper service cannot use" >&2
            return 1
            ;;
        esac
    done
    java=$1
}

java_in() {
    java_at "$1/bin/java"
}

zookeeper_in() {
    jar=
    if [ -f "$1/zookeeper.jar" ]; then
        class_path=$1/zookeeper.jar:$1/slf4j-simple.jar
        return 0
    fi
    for jar in "$1"/lib/zookeeper-[0-9]*.jar "$1"/libs/zookeeper-[0-9]*.jar; do
        [ -e "$jar" ] && class_path="${jar%/*}/*" && return 0
    done
    return 1
}

# named_by CHECK VARIABLE VALUE
named_by() {
    searched="$searched, $2 (${3:-not set})"
    [ -n "$3" ] && "$1" "$3"
}

# home_of SCRIPT: tries the release whose script is on the PATH, possibly as a link.
home_of() {
    searched="$searched, PATH ($1)"
    script=$(command -v "$1") && script=$(readlink -f "$script") && zookeeper_in "${script%/*/*}"
}

# usual CHECK PATTERN...
usual() {
    check=$1
    shift
    for pattern in "$@"; do
        searched="$searched, $root/$pattern"
        for home in "$root"/$pattern; do
            "$check" "$home" && return 0
        done
    done
    return 1
}

java_on_path() {
    searched="$searched, PATH"
    rest=$PATH:
    while [ -n "$rest" ]; do
        java_at "${rest%%:*}/java" && return 0
        rest=${rest#*:}
    done
    return 1
}

# Keeps the newest ZooKeeper so far. It always fails, so that the search continues.
compare() {
    zookeeper_in "$1" || return 1
    rest=${jar##*/zookeeper-} version=0
    for _ in major minor patch; do
        number=${rest%%[!0-9]*}
        version=$((version * 1000 + ${number:-0})) rest=${rest#"$number"?}
    done
    [ "$version" -le "$newest_version" ] || newest_version=$version newest_home=$1
    return 1
}

# newest PATTERN...
newest() {
    newest_version=-1 newest_home=
    usual compare "$@" || { [ -n "$newest_home" ] && zookeeper_in "$newest_home"; }
}

zookeeper_home() {
    zookeeper_in "$1" && return 0
    # Debian's package keeps its scripts and its jars apart.
    [ "${1%/}" = "$root/usr/share/zookeeper" ] && zookeeper_in "$root/usr/share/java" && return 0
    echo "error: ZooKeeper not found in ZOOKEEPER_HOME ($1); set it to an unpacked binary release of Apache ZooKeeper or Apache Kafka 3, or unset it" >&2
    exit 1
}

fail() {
    echo "error: $1 not found in ${searched#, }; install it (on Debian: \`apt-get install $2\`), or set $3" >&2
    exit 1
}

named_by zookeeper_home ZOOKEEPER_HOME "${ZOOKEEPER_HOME-}" || home_of zkServer.sh ||
    usual zookeeper_in usr/share/java || newest 'opt/zookeeper*' 'opt/apache-zookeeper*' \
        'usr/local/zookeeper*' 'usr/local/apache-zookeeper*' usr/lib/zookeeper ||
    named_by zookeeper_in KAFKA_HOME "${KAFKA_HOME-}" || home_of zookeeper-server-start.sh ||
    newest 'opt/kafka*' 'usr/local/kafka*' ||
    fail ZooKeeper zookeeper 'ZOOKEEPER_HOME to an unpacked binary release of Apache ZooKeeper or Apache Kafka 3'
searched=
named_by java_in JAVA_HOME "${JAVA_HOME-}" || java_on_path ||
    usual java_in 'usr/lib/jvm/*' 'usr/lib64/jvm/*' 'usr/java/*' 'opt/java/*' ||
    fail Java default-jre-headless 'JAVA_HOME to its directory'
printf '%s\n' "$java" "$class_path"
