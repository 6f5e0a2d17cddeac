{{/* The name of every object. A pod's revision label adds 11 characters and may have 63. */}}
{{- define "confman.name" -}}
{{- if gt (len .Release.Name) 52 }}{{ fail "the release name may have at most 52 characters" }}{{ end -}}
{{ .Release.Name }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "confman.domain" -}}
{{ include "confman.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "confman.selector" -}}
app.kubernetes.io/name: confman
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "confman.labels" -}}
{{ include "confman.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "confman.members" -}}
{{- $name := include "confman.name" . }}
{{- range $i := until (int .Values.replicas) }}
{{- if $i }},{{ end }}{{ $name }}-{{ $i }}={{ $name }}-{{ $i }}.{{ include "confman.domain" $ }}:2380
{{- end }}
{{- end }}

{{/*
After `helm upgrade --reuse-values`, the values that an earlier chart lacked are missing. So they
are read as (.Values.a).b, and their defaults are in the templates.
*/}}

{{/* The parameters that the pod's ports and volumes need, as YAML. */}}
{{- define "confman.podSettings" -}}
name: $(POD_NAME)
data-dir: /var/lib/confman/data
initial-cluster: {{ include "confman.members" . }}
auto-join: true
listen: 0.0.0.0:2379
listen-peers: 0.0.0.0:2380
listen-metrics: http://0.0.0.0:2381
advertise-client: https://$(POD_NAME).{{ include "confman.domain" . }}:2379
cert-file: /etc/confman/tls/tls.crt
key-file: /etc/confman/tls/tls.key
{{- if .Values.tls.clientCertificates }}
trusted-ca-file: /etc/confman/tls/ca.crt
{{- end }}
peer-cert-file: /etc/confman/tls/tls.crt
peer-key-file: /etc/confman/tls/tls.key
peer-trusted-ca-file: /etc/confman/tls/ca.crt
# Other certificates of the same CA, such as those of clients, must not pass as members.
peer-cert-allowed-hostname: {{ include "confman.name" . }}-0.{{ include "confman.domain" . }}
seal-key-file: /etc/confman/credentials/seal.key
initial-root-password-file: /etc/confman/credentials/root-password
{{- /* An option would override the variable. */}}
{{- if not (toJson .Values.env | contains "CONFMAN_BACKUP_DIR") }}
backup-dir: /var/lib/confman/backups
{{- end }}
{{- end }}

{{/* All parameters of the server, as YAML. It refuses an option that is given twice. */}}
{{- define "confman.settings" -}}
{{- $all := include "confman.podSettings" . | fromYaml }}
{{- if (.Values.vault).enabled }}{{ $_ := set $all "vault-listen" "0.0.0.0:8200" }}{{ end }}
{{- if (.Values.consul).enabled }}{{ $_ := set $all "listen-consul" "0.0.0.0:8500" }}{{ end }}
{{- if (.Values.dns).enabled }}
{{- $_ := set $all "listen-dns" "0.0.0.0:8600" }}
{{- end }}
{{- range $key, $value := .Values.settings }}{{ $_ := set $all $key $value }}{{ end }}
{{- toYaml $all }}
{{- end }}

{{/*
The enabled APIs, as a YAML list of Service ports. An entry in `settings` may move a listener, but
does not publish it.
*/}}
{{- define "confman.ports" -}}
{{- $settings := include "confman.settings" . | fromYaml }}
{{- range $name, $key := dict "vault" "vault-listen" "consul" "listen-consul" "dns" "listen-dns" }}
{{- if (get $.Values $name | default dict).enabled }}
{{- with get $settings $key | toString | regexFind `(^|[,/])(0\.0\.0\.0|\[::\])?:[0-9]+` | regexFind "[0-9]+$" }}
- {name: {{ $name }}, protocol: TCP, port: {{ ternary 53 . (eq $name "dns") }}, targetPort: {{ . }}}
{{- if eq $name "dns" }}
- {name: dns-udp, protocol: UDP, port: 53, targetPort: {{ . }}}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The members' ServiceAccount; empty for the namespace's default. */}}
{{- define "confman.serviceAccount" -}}
{{- if .Values.serviceAccountName }}{{ .Values.serviceAccountName }}
{{- else if or (.Values.serviceAccount).annotations (.Values.vault).kubernetesLogin }}{{ include "confman.name" . }}
{{- end }}
{{- end }}

{{- define "confman.image" -}}
{{ printf "%s:%s" (required "set image.repository to the image that you built from the Containerfile" .Values.image.repository) (.Values.image.tag | default .Chart.AppVersion) | quote }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "confman.pod" -}}
enableServiceLinks: false
securityContext:
  {{- with .Values.podSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
  {{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
nodeSelector: {{- toYaml .Values.nodeSelector | nindent 2 }}
tolerations: {{- toYaml .Values.tolerations | nindent 2 }}
{{- end }}

{{- define "confman.securityContext" -}}
{{- with .Values.securityContext }}
{{- toYaml . }}
{{- else -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}
{{- end }}
