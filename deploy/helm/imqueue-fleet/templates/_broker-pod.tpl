{{/* The same settings for the sidecar, the module and `drain`. */}}
{{- define "fleet.announcerEnv" -}}
- {name: REDIS_BROADCAST_NAME, value: {{ quote .Release.Name }}}
- {name: IMQ_FLEET_KEY_FILE, value: /etc/imqueue/keys}
- name: IMQ_ANNOUNCER_PASSWORD
  {{ include "fleet.password" . }}
{{- if .Values.tls.enabled }}
- {name: IMQ_ANNOUNCER_TLS, value: "yes"}
- {name: IMQ_ANNOUNCER_TLS_CA, value: /etc/imqueue/ca.crt}
- {name: IMQ_ANNOUNCER_TLS_NAME, value: {{ quote .Values.tls.serverName }}}
{{- end }}
{{- end }}

{{- define "fleet.announcer" -}}
image: {{ .Values.image.registry }}/imq-announcer:{{ .Values.image.tag | default .Chart.AppVersion }}
env: {{- include "fleet.announcerEnv" . | nindent 2 }}
resources:
  requests: {cpu: 10m, memory: 16Mi}
  limits: {memory: 64Mi}
{{ include "fleet.restricted" . }}
{{- end }}

{{/* The pod template of a broker. Takes a list: the root context, the labels, and whether it has persistence. */}}
{{- define "fleet.brokerPod" -}}
{{- $labels := index . 1 }}
{{- $persistent := index . 2 }}
{{- with $root := first . }}
{{- $annotations := include "fleet.podAnnotations" . | fromYaml }}
{{- $module := eq .Values.announcer "module" }}
{{- $server := ternary "valkey" "redis" (contains "valkey" .Values.redis.image) }}
{{- $cli := print $server "-cli" (ternary ", --tls, --insecure" "" .Values.tls.enabled) }}
{{- $maxmemory := include "fleet.mebibytes" .Values.redis.maxmemory }}
{{- $memory := add 64 $maxmemory (div $maxmemory (ternary 1 2 $persistent)) -}}
metadata:
  labels:
    {{- $labels | nindent 4 }}
    {{ include "fleet.memberLabel" . }}
  annotations:
    {{- dict "imqueue-fleet/maxmemory" .Values.redis.maxmemory
             "kubectl.kubernetes.io/default-container" "redis"
             "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "programs"
        | merge $annotations | toYaml | nindent 4 }}
spec:
  {{- include "fleet.podSettings" . | nindent 2 }}
  serviceAccountName: {{ .Release.Name }}-broker
  terminationGracePeriodSeconds: {{ add .Values.drainTimeout 15 }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- $labels | nindent 10 }}
  initContainers:
    # Copies `drain` and the module for the stock image of Redis. It also halts a rollout after
    # somebody has replaced the credentials: the old brokers could not drain into this one.
    - name: prepare
      {{- include "fleet.announcer" . | nindent 6 }}
      command:
        - sh
        - -ec
        - |
          {{- if include "fleet.online" . }}
          check() {
            echo "$3" | grep -q "$(printf %s "$2" | sha256sum | cut -c1-4)" && return
            echo "The $1 in the Secret {{ include "fleet.secretName" . }} is not that of the last helm upgrade. Restore it, and rotate it as docs/security.md says."
            exit 1
          }
          check password "$IMQ_ANNOUNCER_PASSWORD" {{ get $annotations "imqueue-fleet/passwords" | trunc 4 | quote }}
          check key "$(sed 's/^\s*//; s/\s*$//' "$IMQ_FLEET_KEY_FILE" | grep -m1 '^[^#]')" {{ get $annotations "imqueue-fleet/keys" | quote }}
          {{- end }}
          cp -f /usr/local/bin/imq-announcer /usr/local/lib/unicaster.so /imqueue/
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        - {name: imqueue, mountPath: /etc/imqueue, readOnly: true}
        - {name: programs, mountPath: /imqueue}
    {{- /* An announcer watches one namespace. The module takes that of the release. */}}
    {{- range $index, $namespace := include "fleet.namespaces" . | fromJsonArray }}
    {{- if or $index (not $module) }}
    {{- $port := add 63001 $index }}
    - name: announcer{{ with $index }}-{{ . }}{{ end }}
      {{- include "fleet.announcer" $root | nindent 6 }}
      # A native sidecar stops after Redis, so it announces `down` during the drain.
      restartPolicy: Always
      args: [kubernetes, --namespace={{ $namespace }}, --selector=imqueue-fleet={{ $root.Release.Name }}, --health-port={{ $port }}]
      {{- if not $index }}
      ports: [{name: http, containerPort: {{ $port }}}]
      {{- end }}
      livenessProbe:
        httpGet: {path: /healthz, port: {{ $port }}}
        initialDelaySeconds: 5
        timeoutSeconds: 5
      volumeMounts:
        - {name: imqueue, mountPath: /etc/imqueue, readOnly: true}
        - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
    {{- end }}
    {{- end }}
  containers:
    - name: redis
      image: {{ quote .Values.redis.image }}
      {{- include "fleet.restricted" . | nindent 6 }}
      # Redis does not start in an image that cannot run `drain`.
      # Without an RDB preamble, each version of Redis and Valkey can read the AOF.
      command:
        - sh
        - -c
        - >-
          /imqueue/imq-announcer --version && exec {{ $server }}-server
          --user default on ">${REDISCLI_AUTH:?}" ">${SECOND_PASSWORD:-$REDISCLI_AUTH}" '~*' '&*' +@all
          --maxmemory {{ .Values.redis.maxmemory }} --maxmemory-policy noeviction
          --save '' --notify-keyspace-events Ex --tcp-keepalive 15
          {{- if $persistent }}
          --dir /data --appendonly yes --aof-use-rdb-preamble no
          {{- end }}
          {{- if .Values.tls.enabled }}
          --port 0 --tls-port 6379 --tls-cert-file /etc/tls/tls.crt --tls-key-file /etc/tls/tls.key --tls-auth-clients no
          {{- end }}
          {{- if $module }}
          --loadmodule /imqueue/unicaster.so selector imqueue-fleet={{ .Release.Name }}
          {{- end }}
      env:
        {{- include "fleet.announcerEnv" . | nindent 8 }}
        - name: REDISCLI_AUTH
          {{ include "fleet.password" . }}
        - name: SECOND_PASSWORD
          valueFrom: {secretKeyRef: {name: {{ include "fleet.secretName" . | quote }}, key: second-password, optional: true}}
      ports: [{name: redis, containerPort: 6379}]
      readinessProbe:
        {{- if $module }}
        exec: {command: [{{ $cli }}, -e, ping]}
        {{- else }}
        # Asks the sidecar. On its own container, the probe would fail until Redis starts.
        httpGet: {path: /readyz, port: 63001}
        {{- end }}
        initialDelaySeconds: 3
        periodSeconds: 3
        timeoutSeconds: 3
      # Without -e, the reply LOADING counts as alive.
      livenessProbe:
        exec: {command: [{{ $cli }}, ping]}
        initialDelaySeconds: 5
        timeoutSeconds: 5
        failureThreshold: 6
      lifecycle:
        preStop:
          exec:
            command:
              - sh
              - -ec
              - |
                exec >/proc/1/fd/1 2>&1 # the log of the container
                {{- if $persistent }}
                # It does not wait for room: the AOF keeps the rest. The second run stops the senders.
                /imqueue/imq-announcer drain --timeout {{ .Values.drainTimeout }} || /imqueue/imq-announcer drain --stopping --timeout 5
                {{- else }}
                /imqueue/imq-announcer drain --stopping --timeout {{ .Values.drainTimeout }}
                {{- end }}
      resources:
        requests: {cpu: {{ quote .Values.redis.cpu }}, memory: {{ $memory }}Mi}
        limits: {memory: {{ $memory }}Mi}
      volumeMounts:
        - {name: imqueue, mountPath: /etc/imqueue, readOnly: true}
        - {name: programs, mountPath: /imqueue, readOnly: true}
        {{- if $persistent }}
        - {name: data, mountPath: /data}
        {{- end }}
        {{- if .Values.tls.enabled }}
        - {name: tls, mountPath: /etc/tls, readOnly: true}
        {{- end }}
        {{- if $module }}
        - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- end }}
  volumes:
    {{- include "fleet.volume" . | nindent 4 }}
    - {name: programs, emptyDir: {}}
    {{- if .Values.tls.enabled }}
    - {name: tls, secret: {secretName: {{ quote .Values.tls.existingSecret }}}}
    {{- end }}
    # The token, only for the containers that announce.
    - name: api-access
      projected:
        sources:
          - serviceAccountToken: {path: token}
          - configMap: {name: kube-root-ca.crt}
          - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
{{- end }}
{{- end }}
