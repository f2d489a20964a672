# The bootstrap address of clients, and the console.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "headwater.name" $ }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "headwater.labels" $ | nindent 4 }}
spec:
  selector: {{- include "headwater.nodes" . | nindent 4 }}
  # A session of the console belongs to one node.
  sessionAffinity: ClientIP
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: http, port: 8082, targetPort: http}
---
# The names of the pods. Nodes must reach each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "headwater.name" $ }}-nodes
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "headwater.labels" $ | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "headwater.nodes" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: nodes, port: 9192, targetPort: nodes}
{{- $external := .Values.external }}
{{- if $external.enabled }}
{{- range $index := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "headwater.name" $ }}-external-{{ $index }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "headwater.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations: {{ toJson . | replace "{index}" (toString $index) }}
  {{- end }}
spec:
  type: {{ $external.type }}
  # A node can lead some partitions while it catches up on others.
  publishNotReadyAddresses: true
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "headwater.name" $ }}-{{ $index }}
  ports:
    - name: kafka
      port: {{ $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $index }}
      {{- end }}
{{- end }}
{{- end }}
