{{- if (.Values.sync).enabled }}
{{- $sync := .Values.sync }}
{{- $members := include "confman.name" . }}
{{- $name := printf "%s-sync" $members }}
{{- $role := printf "confman:%s:%s" .Release.Namespace $name }}
{{- $kind := ternary "ClusterRole" "Role" (empty $sync.fromNamespace) }}
{{- /* These differ from the members' labels, which the Services select. */}}
{{- $labels := dict "app.kubernetes.io/name" "confman-sync" "app.kubernetes.io/instance" .Release.Name }}
{{- if and .Values.tls.clientCertificates (not $sync.tlsSecretName) }}
{{- fail "with tls.clientCertificates, set sync.tlsSecretName to a Secret with a client's tls.crt, tls.key and ca.crt" }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $role }}
  {{- with $sync.fromNamespace }}
  namespace: {{ . | quote }}
  {{- end }}
  labels: {{- toYaml $labels | nindent 4 }}
rules:
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $role }}
  {{- with $sync.fromNamespace }}
  namespace: {{ . | quote }}
  {{- end }}
  labels: {{- toYaml $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $role | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  replicas: 1
  # Two processes with different settings would undo each other's work.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- toYaml $labels | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "confman.pod" . | nindent 6 }}
      containers:
        - name: sync
          image: {{ include "confman.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - sync
            - kubernetes
            - {{ required "set sync.name to a name for this Kubernetes cluster, such as east" $sync.name | quote }}
            - {{ printf "--endpoint=%s" ($sync.endpoint | default (printf "%s.%s.svc:2379" $members .Release.Namespace)) | quote }}
            - --cacert=/etc/confman/tls/ca.crt
            {{- if .Values.tls.clientCertificates }}
            - --cert=/etc/confman/tls/tls.crt
            - --key=/etc/confman/tls/tls.key
            {{- end }}
            {{- if hasKey $sync "selector" }}
            - {{ printf "--selector=%s" $sync.selector | quote }}
            {{- end }}
            {{- range $option, $value := dict "from-namespace" $sync.fromNamespace "service-name" $sync.serviceName "ns" $sync.ns }}
            {{- with $value }}
            - {{ printf "--%s=%s" $option . | quote }}
            {{- end }}
            {{- end }}
          env:
            - name: CONFMAN_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ $sync.tokenSecretName | default $name | quote }}, key: token}
          securityContext: {{- include "confman.securityContext" . | nindent 12 }}
          resources: {{- $sync.resources | default dict | toYaml | nindent 12 }}
          volumeMounts:
            - {name: tls, mountPath: /etc/confman/tls, readOnly: true}
      volumes:
        - name: tls
          secret:
            secretName: {{ $sync.tlsSecretName | default .Values.tls.secretName | default (printf "%s-tls" $members) | quote }}
            defaultMode: 288  # 0440
            {{- if not .Values.tls.clientCertificates }}
            items: [{key: ca.crt, path: ca.crt}]
            {{- end }}
{{- end }}
