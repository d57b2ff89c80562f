{{/* Templates for one role take the argument (list $ role). */}}

{{- define "alder.name" -}}
{{ (first .).Release.Name }}-{{ last . }}
{{- end }}

{{- define "alder.labels" -}}
app.kubernetes.io/name: alder
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "alder.metadata" -}}
name: {{ include "alder.name" . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{- include "alder.labels" . | nindent 2 }}
{{- end }}

{{/* Not empty if the role is a controller that keeps the catalog or the log on its own disk. */}}
{{- define "alder.isSoleController" -}}
{{- $values := (first .).Values }}
{{- if and (eq (last .) "controller") (not (and $values.catalog $values.log)) }}true{{ end }}
{{- end }}

{{- define "alder.nodeFile" -}}
{{- $top := first . }}
{{- $role := last . -}}
listen = "0.0.0.0:7700"
metrics_port = 9700
data = "/data/alder"
{{- if ne $role "controller" }}
controller = "{{ include "alder.name" (list $top "controller") }}:7700"
{{- end }}
{{- range $key, $url := pick $top.Values "catalog" "log" "checkpoints" "storage" }}
{{- if $url }}
{{ $key }} = {{ quote $url }}
{{- end }}
{{- end }}
{{- if eq $role "aggregator" }}
{{- range $name, $port := $top.Values.aggregator.ports }}
{{ $name }}_port = {{ int $port }}
{{- end }}
{{- end }}

[auth]
mode = {{ quote $top.Values.auth.mode }}
secret_file = "/etc/alder/auth/node-secret"
metrics_token_file = "/etc/alder/auth/metrics-token"
{{- if $top.Values.tls.secretName }}

[tls]
cert = "/etc/alder/tls/tls.crt"
key = "/etc/alder/tls/tls.key"
ca = "/etc/alder/tls/ca.crt"
peer_name = {{ quote $top.Values.tls.peerName }}
{{- end }}

[settings]
{{ (get $top.Values $role).settings }}
{{- end }}

{{/* The name of the authentication Secret. Takes the argument $. */}}
{{- define "alder.authSecret" -}}
{{ .Values.auth.secretName | default (include "alder.name" (list . "auth")) }}
{{- end }}

{{/* The spec of a volume claim. Takes the `storage` values of a role. */}}
{{- define "alder.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ quote .size }}
{{- end }}

{{/*
The values that Kubernetes does not let an upgrade change. Takes the argument (list $ running): they
come from the running StatefulSet of the leaves, or from the chart's values if that is empty.
*/}}
{{- define "alder.immutableLeafFields" -}}
{{- $leaf := (first .).Values.leaf }}
{{- with last . }}
{{- $claim := (first .spec.volumeClaimTemplates).spec }}
policy: {{ .spec.podManagementPolicy }}
size: {{ quote $claim.resources.requests.storage }}
className: {{ $claim.storageClassName | default "" | quote }}
{{- else }}
policy: {{ $leaf.podManagementPolicy | default "Parallel" }}
size: {{ quote $leaf.storage.size }}
className: {{ $leaf.storage.className | default "" | quote }}
{{- end }}
{{- end }}
