{{- define "alder.pod" -}}
{{- $values := (first .).Values }}
{{- $role := last . }}
{{- $own := get $values $role -}}
metadata:
  labels: {{- include "alder.labels" . | nindent 4 }}
  annotations:
    {{- /* Restarts the pod when its configuration changes: a node reads it only at startup. */}}
    checksum/config: {{ include "alder.nodeFile" . | sha256sum | quote }}
    {{- with $values.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  serviceAccountName: {{ $values.serviceAccountName | default "default" | quote }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  imagePullSecrets: {{ toJson $values.image.pullSecrets }}
  terminationGracePeriodSeconds: {{ int $values.terminationGracePeriodSeconds }}
  securityContext:
    runAsNonRoot: true
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  nodeSelector: {{ toJson $own.nodeSelector }}
  tolerations: {{ toJson $own.tolerations }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: {{ $values.zoneSpread }}
      labelSelector:
        matchLabels: {{- include "alder.labels" . | nindent 10 }}
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- include "alder.labels" . | nindent 16 }}
  containers:
    - {{- include "alder.container" . | nindent 6 }}
  volumes:
    - {name: config, configMap: {name: {{ include "alder.name" . }}}}
    - {name: auth, secret: {secretName: {{ include "alder.authSecret" (first .) }}, defaultMode: 0440}}
    {{- with $values.tls.secretName }}
    - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
    {{- end }}
    - {name: tmp, emptyDir: {}}
    {{- if include "alder.isSoleController" . }}
    - {name: data, persistentVolumeClaim: {claimName: {{ include "alder.name" . }}}}
    {{- else if ne $role "leaf" }}
    - {name: data, emptyDir: {}}
    {{- end }}
    {{- with $values.volumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}

{{- define "alder.container" -}}
{{- $values := (first .).Values }}
{{- $role := last . }}
{{- $own := get $values $role }}
{{- $image := required "set image.repository to an image built from deploy/Dockerfile" $values.image.repository -}}
name: {{ $role }}
image: "{{ $image }}:{{ $own.imageTag | default $values.image.tag | default (first .).Chart.AppVersion }}"
imagePullPolicy: {{ $values.image.pullPolicy }}
args:
  - {{ $role }}
  - --config=/etc/alder/node/node.toml
  - --node-id=$(POD_NAME)
  {{- /* The pod's IP, not a Service name, because a leaf must receive rows before it is ready. */}}
  - --advertise=$(POD_IP)
  - --zone=$(POD_ZONE)
  - --log-format={{ $values.logFormat }}
env:
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  - name: POD_ZONE
    valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
  {{- with $values.env }}{{ toYaml . | nindent 2 }}{{ end }}
envFrom: {{ toJson $values.envFrom }}
ports:
  - {name: grpc, containerPort: 7700}
  - {name: metrics, containerPort: 9700}
  {{- range $name, $port := $own.ports }}
  - {name: {{ $name }}, containerPort: {{ int $port }}}
  {{- end }}
{{- /* gRPC probes support neither tokens nor TLS. A node opens its gRPC port once it can serve. */}}
startupProbe:
  {{ eq $role "leaf" | ternary "httpGet: {path: /started, port: metrics}" "tcpSocket: {port: grpc}" }}
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: {{ div $own.startupSeconds 5 | max 1 }}
readinessProbe:
  {{ eq $role "leaf" | ternary "httpGet: {path: /ready, port: metrics}" "httpGet: {path: /live, port: metrics}" }}
  periodSeconds: 5
  timeoutSeconds: 5
livenessProbe:
  httpGet: {path: /live, port: metrics}
  periodSeconds: 20
  timeoutSeconds: 20
  failureThreshold: 15
{{- if eq $role "aggregator" }}
{{- /* New connections arrive until every Kubernetes node has removed the pod from the Service. */}}
lifecycle:
  preStop:
    exec: {command: [sleep, "5"]}
{{- end }}
{{- $resources := deepCopy ($own.resources | default dict) }}
{{- if has $role (list "leaf" "aggregator") }}
{{- /* These size their threads and caches by their limits, or else by the whole machine. */}}
{{- $requested := pick ($resources.requests | default dict) "cpu" "memory" }}
{{- $_ := set $resources "limits" (merge ($resources.limits | default dict) $requested) }}
{{- end }}
resources: {{ toJson $resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: config, mountPath: /etc/alder/node, readOnly: true}
  - {name: auth, mountPath: /etc/alder/auth, readOnly: true}
  {{- if $values.tls.secretName }}
  - {name: tls, mountPath: /etc/alder/tls, readOnly: true}
  {{- end }}
  - {name: tmp, mountPath: /tmp}
  - {name: data, mountPath: /data}
  {{- with $values.volumeMounts }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}
