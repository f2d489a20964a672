# Writes the client settings for the `headwater` commands in this container.
if [ -d /etc/headwater/users ]; then
  password=$(sed 's/[\\ ]/\\&/g' "/etc/headwater/users/$CLIENT_USER")
  cat >"$HEADWATER_CLIENT_CONFIG_FILE" <<END
security.protocol=SASL_SSL
ssl.truststore.location=/etc/headwater/tls/ca.crt
sasl.mechanism=SCRAM-SHA-512
sasl.username=$CLIENT_USER
sasl.password=$password
END
fi
