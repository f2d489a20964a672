{{- $name := include "headwater.name" . }}
{{- $scheme := empty .Values.security.tlsSecret | ternary "HTTP" "HTTPS" }}
{{- $short := print $name "." .Release.Namespace -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "headwater.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No node is ready without a quorum, so they must start together. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "headwater.nodes" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "headwater.nodes" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # Without the list of nodes, so that adding a node restarts no other.
        checksum/config: {{ print (include "headwater.settings" .) (.Files.Glob "files/*").AsConfig | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "headwater.pod" . | nindent 6 }}
      # A stopping node hands its partitions over, and syncs its files.
      terminationGracePeriodSeconds: 120
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $key, $rule := dict "topology.kubernetes.io/zone" .Values.spread.zones "kubernetes.io/hostname" .Values.spread.machines }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $rule }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "headwater.nodes" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: headwater
          {{- include "headwater.container" . | nindent 10 }}
          command: [bash, -eu, /etc/headwater/config/node.sh]
          args:
            - --http=:8082
            - --http-listener=CLIENTS
            - --http-host={{ concat (list $name $short (print $short ".svc") (include "headwater.host" .)) .Values.httpHosts | join "," }}
            {{- if ne (include "headwater.protocol" .) "SASL_SSL" }}
            - --http-insecure
            {{- end }}
          env:
            - name: KAFKA_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            # Empty unless Kubernetes copies this label from the machine to the pod.
            - name: KAFKA_BROKER_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - {name: POD_HOST, value: "{{ $name }}-$(KAFKA_NODE_ID).{{ include "headwater.domain" . }}"}
            {{- with .Values.external }}
            {{- if .enabled }}
            - name: EXTERNAL_HOST
              {{- if .host }}
              value: {{ replace "{index}" "$(KAFKA_NODE_ID)" .host | quote }}
              {{- else }}
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
              {{- end }}
            {{- if eq .type "NodePort" }}
            - {name: FIRST_NODE_PORT, value: "{{ .firstNodePort }}"}
            {{- else }}
            - {name: EXTERNAL_PORT, value: "{{ .port }}"}
            {{- end }}
            {{- end }}
            {{- end }}
            # For `kubectl exec POD -- headwater …`.
            - {name: HEADWATER_BOOTSTRAP, value: "$(POD_HOST):9092"}
            {{- include "headwater.client" . | nindent 12 }}
            - {name: CLIENT_USER, value: admin}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: nodes, containerPort: 9192}
            - {name: http, containerPort: 8082}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
          # This also succeeds during a long recovery, so no startup probe is needed.
          livenessProbe:
            httpGet: {path: /health/live, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A node is ready when its replicas have caught up. Only then does an update stop the next one.
          readinessProbe:
            httpGet: {path: /health/ready, port: http, scheme: {{ $scheme }}}
            periodSeconds: 3
            timeoutSeconds: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            {{- include "headwater.mounts" . | nindent 12 }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: tmp, emptyDir: {medium: Memory}}
        {{- with .Values.security.tlsSecret }}
        - {name: tls, secret: {secretName: {{ . }}}}
        {{- end }}
        {{- with .Values.security.usersSecret }}
        - {name: users, secret: {secretName: {{ . }}}}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with coalesce .Values.storage.className .Values.global.storageClass .Values.global.defaultStorageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
