#!/bin/bash
# /etc/kafka/docker/run [VARIABLE=VALUE]… [OPTION]…
#
# Runs `headwater start` with the defaults and conventions of the apache/kafka image.
set -eu
# The first process of a container only gets the signals that it handles or blocks.
trap 'exit 0' INT TERM

while [[ ${1:-} =~ ^[A-Z_][A-Z0-9_]*= ]]; do export "${1?}" && shift; done

options=("$@")
has_option() { [[ " ${options[*]} " =~ \ ($1)[\ =] ]]; }

# The container would end before the filter below has printed the text.
if has_option '-h|--help'; then exec headwater start "$@"; fi

mounted=/mnt/shared/config/server.properties
if [ -f $mounted ] && ! has_option --config-file; then options+=(--config-file "$mounted"); fi
has_option --from-env || options+=(--from-env)
# A fixed port, for the health check.
has_option '--http|--no-http' || options+=(--http 127.0.0.1:8082)

# The defaults below depend on these values, so their files are read here. Headwater reports a setting with both forms.
for variable in KAFKA_{LISTENERS,ADVERTISED_LISTENERS,CONTROLLER_QUORUM_BOOTSTRAP_SERVERS,LOG_DIR}; do
  file=${variable}_FILE
  if [ -n "${!file:-}" ] && [ -z "${!variable:-}" ]; then
    value=$(tr -d '\r' <"${!file}")
    export "$variable=${value:?the file of $file is empty}"
    unset "$file"
  fi
done

if [ -z "${KAFKA_LISTENERS:-}" ] && ! has_option '--config-file|--listen|-l|listeners'; then
  # The nodes of a cluster find their own addresses.
  if [ -z "${KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS:-}" ] && ! has_option --join; then
    export KAFKA_ADVERTISED_LISTENERS=${KAFKA_ADVERTISED_LISTENERS:-PLAINTEXT://localhost:9092}
  fi
  # The advertised ports, on all interfaces.
  KAFKA_LISTENERS=$(sed -E 's|://[^,]*:|://:|g' <<<"${KAFKA_ADVERTISED_LISTENERS:-PLAINTEXT://:9092}")
  export KAFKA_LISTENERS
fi

# `log.dirs` and `--data` take precedence.
for directory in /tmp/kraft-combined-logs /tmp/kafka-logs; do
  if mountpoint -q $directory; then : "${KAFKA_LOG_DIR:=$directory}"; fi
done
export KAFKA_LOG_DIR=${KAFKA_LOG_DIR:-/var/lib/kafka/data}

for variable in KAFKA_SSL_{KEY,TRUST}STORE_FILENAME KAFKA_SSL_{KEY,KEYSTORE,TRUSTSTORE}_CREDENTIALS; do
  if [ -n "${!variable:-}" ]; then
    setting=${variable/FILENAME/LOCATION}
    setting=${setting/CREDENTIALS/PASSWORD_FILE}
    unset "${setting%_FILE}"
    export "$setting=/etc/kafka/secrets/${!variable}"
  fi
  unset "$variable"
done

if [ -n "${CLUSTER_ID:-}" ]; then
  echo 'warning: ignoring `CLUSTER_ID`: the id is random, so that backups and mirrors can tell clusters apart' >&2
fi

# Testcontainers and scripts wait for these words in Kafka's log. Headwater prints its address once it serves clients.
ready='ready, or in the words of Kafka: Transitioning from RECOVERY to RUNNING, Kafka Server started'
# The signals stay blocked until the server has installed its handlers.
exec env --block-signal=INT,TERM headwater start "${options[@]}" \
  > >(sed --unbuffered "/^headwater is serving at /a $ready")
