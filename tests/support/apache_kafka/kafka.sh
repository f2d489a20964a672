#!/usr/bin/env bash
# Runs Apache Kafka from its Maven artifacts as a reference: its tools read Headwater's files, and the tests can run their
# clients against it.
#
#   kafka.sh fetch          copy the jars into $KAFKA_HOME (once; needs Maven)
#   kafka.sh run CLASS ...  run one of its tools, e.g. org.apache.kafka.tools.DumpLogSegments
#   kafka.sh start [N]      start a cluster of N nodes (default 1) in the background, or those of its nodes that are
#                           stopped; prints the bootstrap addresses
#   kafka.sh kill N         kill node N, and keep its data
#   kafka.sh stop           stop all nodes and remove their data
#
# KAFKA_HOME (default .cache/apache-kafka), KAFKA_DATA (default: in the temporary directory), KAFKA_PORT (default 19092;
# node N has port KAFKA_PORT+10*(N-1))
# KAFKA_SETTINGS: more lines for the server.properties of each node
# KAFKA_QUICK=1: nodes and tools start faster and run slower. Otherwise nodes have the JVM options of Kafka's start script.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# Older Java clients, which many programs still contain. 3.7 is the last version with a stricter check of ApiVersions.
OLD_CLIENTS="2.8.2 3.7.2"
KAFKA_HOME=${KAFKA_HOME:-$here/../../../.cache/apache-kafka}
KAFKA_DATA=${KAFKA_DATA:-${TMPDIR:-/tmp}/headwater-kafka}
KAFKA_PORT=${KAFKA_PORT:-19092}
# The JVM options of bin/kafka-run-class.sh and bin/kafka-server-start.sh.
NODE_OPTS="-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -Djava.awt.headless=true"
QUICK_OPTS="-Xmx512M -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
if [ -n "${KAFKA_QUICK:-}" ]; then NODE_OPTS=$QUICK_OPTS JVM_OPTS=$QUICK_OPTS; fi

log_config() { # FILE: warnings into FILE, nothing on the terminal
  printf '%s\n' 'status=error' 'appender.f.type=File' 'appender.f.name=F' "appender.f.fileName=$1" \
    'appender.f.layout.type=PatternLayout' 'appender.f.layout.pattern=[%d] %p %m (%c)%n' \
    'rootLogger.level=INFO' 'rootLogger.appenderRef.f.ref=F'
}

java_run() { # LOG CLASS ARG...
  local log=$1; shift
  mkdir -p "$KAFKA_DATA"; log_config "$log" > "$log.properties"
  # shellcheck disable=SC2086 # several options
  exec java ${JVM_OPTS:--Xmx512M} -Dlog4j2.configurationFile="$log.properties" -cp "$KAFKA_HOME/lib/*" "$@"
}

fetch() {
  [ "$KAFKA_HOME/.complete" -nt "$here/pom.xml" ] && [ "$KAFKA_HOME/.complete" -nt "$here/kafka.sh" ] && return 0
  rm -rf "${KAFKA_HOME:?}/lib" # it may hold the jars of another version
  mkdir -p "$KAFKA_HOME"
  mvn -q -B -f "$here/pom.xml" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$(cd "$KAFKA_HOME" && pwd)/lib"
  for version in $OLD_CLIENTS; do
    mvn -q -B dependency:copy -Dartifact="org.apache.kafka:kafka-clients:$version" -DoutputDirectory="$KAFKA_HOME/old-clients"
  done
  touch "$KAFKA_HOME/.complete"
} >&2 # `start` prints the address to stdout

port() { echo $((KAFKA_PORT + 10 * ($1 - 1))); }

configure() { # NODE COUNT: Kafka's defaults, with internal topics on up to three nodes as in its config/server.properties
  local voters="" replicas=$(($2 < 3 ? $2 : 3)) i
  for i in $(seq "$2"); do voters+="${voters:+,}$i@127.0.0.1:$(($(port "$i") + 1))"; done
  cat <<P
process.roles=broker,controller
node.id=$1
controller.quorum.voters=$voters
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:$(port "$1"),CONTROLLER://127.0.0.1:$(($(port "$1") + 1))
advertised.listeners=PLAINTEXT://127.0.0.1:$(port "$1")
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs=$KAFKA_DATA/node$1/logs
offsets.topic.replication.factor=$replicas
transaction.state.log.replication.factor=$replicas
transaction.state.log.min.isr=$((replicas > 1 ? 2 : 1))
share.coordinator.state.topic.replication.factor=$replicas
share.coordinator.state.topic.min.isr=$((replicas > 1 ? 2 : 1))
# Tests may set short times for their groups.
group.consumer.min.heartbeat.interval.ms=100
group.consumer.min.session.timeout.ms=1000
group.share.min.heartbeat.interval.ms=100
group.share.min.session.timeout.ms=1000
group.share.min.record.lock.duration.ms=1000
${KAFKA_SETTINGS:-}
P
}

is_running() { # NODE
  local pid; pid=$(cat "$KAFKA_DATA/node$1/pid" 2>/dev/null) || return 1
  # `kill -0` also succeeds for a killed node that is still a zombie.
  kill -0 "$pid" 2>/dev/null && ! grep -qs '^State:.Z' "/proc/$pid/status"
}

start() { # COUNT
  local bootstrap="" started="" i d
  for i in $(seq "$1"); do
    bootstrap+="${bootstrap:+,}127.0.0.1:$(port "$i")"
    is_running "$i" && continue
    started+=" $i"; d=$KAFKA_DATA/node$i
    mkdir -p "$d"; rm -f "$d/server.log"; configure "$i" "$1" > "$d/server.properties"
    (
      [ -d "$d/logs" ] || (JVM_OPTS=$QUICK_OPTS java_run "$d/format.log" kafka.tools.StorageTool format -t 4L6g3nShT-eMCtK--X86sw -c "$d/server.properties")
      JVM_OPTS=$NODE_OPTS java_run "$d/server.log" kafka.Kafka "$d/server.properties"
    ) > "$d/out.log" 2>&1 &
    echo $! > "$d/pid"
  done
  for i in $started; do
    for _ in $(seq 1800); do
      grep -qs 'Kafka Server started' "$KAFKA_DATA/node$i/server.log" && continue 2
      is_running "$i" || break
      sleep .1
    done
    echo "error: Apache Kafka did not start, see $KAFKA_DATA/node$i/out.log" >&2; return 1
  done
  echo "$bootstrap"
}

kill_node() { # NODE
  while is_running "$1"; do kill -9 "$(cat "$KAFKA_DATA/node$1/pid")" 2>/dev/null || true; sleep .1; done
}

stop() {
  local d
  # A clean shutdown is slow, and the data is removed anyway.
  for d in "$KAFKA_DATA"/node*; do kill_node "${d##*/node}"; done
  rm -rf "$KAFKA_DATA"
}

case ${1:-} in
  fetch) fetch ;;
  run) shift; mkdir -p "$KAFKA_DATA"; java_run "$KAFKA_DATA/tools.log" "$@" ;;
  start) fetch; start "${2:-1}" ;;
  kill) kill_node "$2" ;;
  stop) stop ;;
  *) awk 'NR > 1 && !/^#/ {exit} NR > 1 {sub(/^# ?/, ""); print}' "$0"; exit 2 ;;
esac
