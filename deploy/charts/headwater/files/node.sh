# Starts a node, with the settings that depend on its pod and on the content of the Secrets.

# The first process of a container only gets the signals that it handles or blocks.
trap 'exit 0' INT TERM

. /etc/headwater/config/client.sh

export KAFKA_ADVERTISED_LISTENERS="CLIENTS://$POD_HOST:9092,NODES://$POD_HOST:9192"
if [ -n "${EXTERNAL_HOST:-}" ]; then
  [[ $EXTERNAL_HOST != *:* ]] || EXTERNAL_HOST="[$EXTERNAL_HOST]"
  KAFKA_ADVERTISED_LISTENERS+=",EXTERNAL://$EXTERNAL_HOST:${EXTERNAL_PORT:-$((FIRST_NODE_PORT + KAFKA_NODE_ID))}"
fi

# Without certificates, nodes log in to each other with a password.
node_login=
if [ "$CLIENT_PROTOCOL" = SASL_PLAINTEXT ]; then
  node_login=/etc/headwater/users/headwater-node
  if [ ! -s $node_login ]; then
    echo 'error: without `security.tlsSecret`, `security.usersSecret` needs the key `headwater-node`' >&2
    exit 2
  fi
  export KAFKA_LISTENER_NAME_NODES_SASL_JAAS_CONFIG_FILE=/tmp/node-login
  printf 'org.apache.kafka.common.security.scram.ScramLoginModule required username="headwater-node" password="%s";' \
    "$(sed 's/[\\"]/\\&/g' $node_login)" >$KAFKA_LISTENER_NAME_NODES_SASL_JAAS_CONFIG_FILE
fi

if [[ $CLIENT_PROTOCOL == SASL_* ]]; then
  export KAFKA_HEADWATER_INITIAL_USERS_FILE=/tmp/users
  for file in /etc/headwater/users/*; do
    [ "$file" != "$node_login" ] || continue
    password=$(<"$file")
    if [[ $password == *[,$'\n']* ]]; then
      echo "error: the password of \`${file##*/}\` contains a comma or a line break" >&2
      exit 2
    fi
    printf '%s:%s\n' "${file##*/}" "$password"
  done >"$KAFKA_HEADWATER_INITIAL_USERS_FILE"
fi

if [[ $CLIENT_PROTOCOL == *SSL ]]; then
  # A node only reloads a key store that is one file.
  tls=/etc/headwater/tls
  if [ -f $tls/tls-combined.pem ]; then
    export KAFKA_SSL_KEYSTORE_LOCATION=$tls/tls-combined.pem
  else
    export KAFKA_SSL_KEYSTORE_KEY_FILE=$tls/tls.key KAFKA_SSL_KEYSTORE_CERTIFICATE_CHAIN_FILE=$tls/tls.crt
  fi
fi

# A cluster rejects a new node whose name is not in DNS yet. The final dot skips the pod's own /etc/hosts.
if [ ! -e /var/lib/kafka/data/headwater/meta.properties ]; then
  until getent hosts "$POD_HOST." >/dev/null || ((SECONDS >= 35)); do sleep 1; done
fi

# The signals stay blocked until the server has installed its handlers.
exec env --block-signal=INT,TERM headwater start --config-file /etc/headwater/config/server.properties --from-env "$@"
