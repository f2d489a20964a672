# Writes the client settings for the `headwater` commands in this container.
{
  echo "security.protocol=$CLIENT_PROTOCOL"
  if [[ $CLIENT_PROTOCOL == *SSL ]]; then
    echo ssl.truststore.location=/etc/headwater/tls/ca.crt
  fi
  if [[ $CLIENT_PROTOCOL == SASL_* ]]; then
    password=$(sed 's/[\\ ]/\\&/g' "/etc/headwater/users/$CLIENT_USER")
    printf '%s\n' sasl.mechanism=SCRAM-SHA-512 "sasl.username=$CLIENT_USER" "sasl.password=$password"
  fi
} >"$HEADWATER_CLIENT_CONFIG_FILE"
