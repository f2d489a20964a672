{{- /* Rejects values that would leave a cluster open, unreachable or without its data, and those that would have no effect. */}}
{{- /* Helm gives a subchart the global values of all other charts, too. */}}
{{- if .Chart.IsRoot }}
{{- range $key, $_ := omit .Values.global "storageClass" "defaultStorageClass" "imagePullSecrets" "imageRegistry" }}
  {{- fail (printf "the chart does not use `global.%s`: remove it" $key) }}
{{- end }}
{{- end }}
{{- with .Values }}
{{- if and (hasKey . "enabled") (not .enabled) }}
  {{- fail "`enabled: false` only works as the `condition` of a dependency in a parent chart" }}
{{- end }}
{{- if eq (int .replicas) 2 }}
  {{- fail "two nodes have only one voter, so stopping the first pod would stop all writes: set `replicas` to 1, or to 3 or more" }}
{{- end }}
{{- if and (not .security.tlsSecret) (ne .security.nodeSubject "CN=headwater-node") }}
  {{- fail "`security.nodeSubject` needs `security.tlsSecret`" }}
{{- end }}
{{- if and (not .security.usersSecret) (or .metrics.loginSecret (ne .backup.user "admin") (hasKey .config "super.users")) }}
  {{- fail "`metrics.loginSecret`, `backup.user` and the setting `super.users` need `security.usersSecret`" }}
{{- end }}
{{- if and .external.enabled (not (and .security.tlsSecret .security.usersSecret)) (not .external.allowInsecure) }}
  {{- fail "access from outside needs `security.tlsSecret` and `security.usersSecret`, or `external.allowInsecure`" }}
{{- end }}
{{- if and .external.enabled (eq .external.type "LoadBalancer") (not (contains "{index}" .external.host)) }}
  {{- fail "each load balancer needs its own name: set `external.host` to a name with `{index}`" }}
{{- end }}
{{- if and .metrics.enabled .security.usersSecret (not .metrics.loginSecret) }}
  {{- fail "the metrics of a cluster with users need `metrics.loginSecret`" }}
{{- end }}
{{- $isOnVolume := and .backup.claim (regexMatch "^/backup(/|$)" .backup.location) }}
{{- if and .backup.enabled (not (regexMatch "^(s3|gs|az|abfss)://" .backup.location)) (not $isOnVolume) }}
  {{- fail "`backup.location` must be a URL with s3://, gs://, az:// or abfss://, or a directory below /backup with `backup.claim`" }}
{{- end }}
{{- range $key, $_ := pick .config "node.id" "broker.id" "broker.rack" "log.dir" "log.dirs" "listeners" "advertised.listeners" "listener.security.protocol.map" "inter.broker.listener.name" "controller.quorum.bootstrap.servers" "controller.quorum.voters" "headwater.initial.topics" "headwater.initial.users" }}
  {{- fail (printf "the chart sets `%s`: remove it from `config`" $key) }}
{{- end }}
{{- range $key, $_ := include "headwater.nodes" $ | fromYaml }}
  {{- if hasKey $.Values.podLabels $key }}
    {{- fail (printf "the chart sets `%s`: remove it from `podLabels`" $key) }}
  {{- end }}
{{- end }}
{{- range .extraVolumes }}
  {{- if has .name (list "data" "config" "tmp" "tls" "users") }}
    {{- fail (printf "the chart has a volume `%s`: choose another name in `extraVolumes`" .name) }}
  {{- end }}
{{- end }}
{{- range .topics }}
  {{- if gt (int .replicas) (int $.Values.replicas) }}
    {{- fail (printf "the topic `%s` has more replicas than there are nodes" .name) }}
  {{- end }}
{{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "headwater.name" .) }}
{{- if lt (int $.Values.replicas) (min 3 .spec.replicas) }}
  {{- fail "a cluster cannot shrink to fewer than three nodes, because its internal topics would lose replicas" }}
{{- end }}
{{- end }}
