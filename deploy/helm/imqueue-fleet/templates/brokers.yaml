{{- $persistent := .Values.persistence.enabled }}
{{- $module := eq .Values.announcer.mode "module" }}
{{- $server := ternary "valkey" "redis" (contains "valkey" .Values.redis.image) }}
{{- $cli := print $server "-cli" (ternary " --tls --insecure" "" .Values.tls.enabled) }}
{{- $selector := dict "matchLabels" (include "fleet.brokerSelector" . | fromYaml) -}}
apiVersion: apps/v1
kind: {{ include "fleet.workloadKind" . }}
metadata: {{- include "fleet.metadata" (list . "broker") | nindent 2 }}
spec:
  # No `replicas`: a rollback would restore an old size and stop many brokers at once.
  selector: {{ toJson $selector }}
  # Gives services time to discover a new broker before an old one leaves.
  minReadySeconds: {{ int .Values.minReadySeconds }}
  {{- if $persistent }}
  serviceName: {{ include "fleet.fullname" . }}-broker
  podManagementPolicy: Parallel
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- else }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  {{- end }}
  template:
    metadata:
      labels:
        {{- include "fleet.podLabels" . | nindent 8 }}
        app.kubernetes.io/component: broker
        {{ include "fleet.memberLabel" . }}
      annotations:
        {{- dict "kubectl.kubernetes.io/default-container" "redis"
                 "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "programs"
            | merge dict (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      {{- include "fleet.podSettings" . | nindent 6 }}
      serviceAccountName: {{ include "fleet.fullname" . }}-broker
      terminationGracePeriodSeconds: {{ add .Values.drainTimeout 15 }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {{ toJson $selector }}}
        {{- end }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints }}
        - {{ merge dict . (dict "labelSelector" $selector) | toJson }}
        {{- end }}
      initContainers:
        # Copies `drain` and the module so that the stock Redis image can use them.
        - name: prepare
          {{- include "fleet.announcer" . | nindent 10 }}
          command: [cp, -f, /usr/local/bin/imq-announcer, /usr/local/lib/unicaster.so, /imqueue/]
          volumeMounts: [{name: programs, mountPath: /imqueue}]
        {{- include "fleet.extraContainers" (list . .Values.extraInitContainers) | indent 8 }}
        {{- /* Each announcer watches one namespace. The module covers the release's own. */}}
        {{- range $index, $namespace := include "fleet.namespaces" . | fromJsonArray }}
        {{- if or $index (not $module) }}
        {{- $port := add 63001 $index }}
        - name: announcer{{ with $index }}-{{ . }}{{ end }}
          {{- include "fleet.announcer" $ | nindent 10 }}
          # A native sidecar stops after Redis, so it announces `down` during the drain.
          restartPolicy: Always
          args: [kubernetes, --health-port={{ $port }}{{ if $index }}, --namespace={{ $namespace }}{{ end }}]
          env:
            {{- include "fleet.announcerEnv" $ | nindent 12 }}
            {{- with $.Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports: [{name: http{{ with $index }}-{{ . }}{{ end }}, containerPort: {{ $port }}}]
          readinessProbe: {httpGet: {path: /readyz, port: {{ $port }}}, initialDelaySeconds: 3, periodSeconds: 3, timeoutSeconds: 3}
          livenessProbe: {httpGet: {path: /healthz, port: {{ $port }}}, initialDelaySeconds: 5, timeoutSeconds: 5}
          volumeMounts:
            - {name: imqueue, mountPath: /etc/imqueue, readOnly: true}
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            {{- with $.Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- end }}
        {{- end }}
      containers:
        - name: redis
          image: {{ quote .Values.redis.image }}
          resources: {{ include "fleet.redisResources" . }}
          {{- include "fleet.containerSettings" . | nindent 10 }}
          # Refuse to start Redis in an image that can't run `drain`.
          # Without an RDB preamble, any version of Redis or Valkey can read the AOF.
          command:
            - sh
            - -c
            - >-
              /imqueue/imq-announcer --version && exec {{ $server }}-server
              --user default on ">${REDISCLI_AUTH:?}" ">${SECOND_PASSWORD:-$REDISCLI_AUTH}" '~*' '&*' +@all
              {{- if include "fleet.hasDashboard" . }}
              --user dashboard on ">${DASHBOARD_PASSWORD:?}" '~*' +ping +info '+client|list' +scan +exists +smembers
              +llen +lindex +hlen +hscan +zcard +zcount +zrange '(~imq:doctor:* +lpushx)'
              {{- end }}
              --maxmemory {{ .Values.redis.maxmemory }} --maxmemory-policy noeviction
              --save '' --notify-keyspace-events Ex --tcp-keepalive 15 --maxclients 40000
              {{- if $persistent }}
              --dir /data --appendonly yes --aof-use-rdb-preamble no
              {{- end }}
              {{- if .Values.tls.enabled }}
              --port 0 --tls-port 6379 --tls-cert-file /etc/tls/tls.crt --tls-key-file /etc/tls/tls.key --tls-auth-clients no
              {{- end }}
              {{- if $module }}
              --loadmodule /imqueue/unicaster.so
              {{- end }}
              "$@"
            - sh
          {{- /* toString would turn 536870912 into 5.36870912e+08. */}}
          {{- $args := list }}
          {{- range .Values.redis.extraArgs }}{{ $args = kindIs "string" . | ternary . (toJson .) | append $args }}{{ end }}
          args: {{ toJson $args }}
          env:
            {{- include "fleet.redisEnv" . | nindent 12 }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports: [{name: redis, containerPort: 6379}]
          {{- if $module }}
          readinessProbe:
            exec: {command: [sh, -c, "{{ $cli }} info unicaster | grep announcing:1"]}
            periodSeconds: 3
            timeoutSeconds: 3
          {{- end }}
          # Without -e, a LOADING reply counts as alive.
          livenessProbe:
            exec: {command: [sh, -c, "{{ $cli }} ping"]}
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
                    exec >/proc/1/fd/1 2>&1 # the container's log
                    {{- if $persistent }}
                    # Don't wait for room, since the AOF keeps whatever is left. If the drain fails,
                    # a short --stopping run keeps senders away while Redis shuts down.
                    /imqueue/imq-announcer drain --timeout {{ .Values.drainTimeout }} || /imqueue/imq-announcer drain --stopping --timeout 5
                    {{- else }}
                    /imqueue/imq-announcer drain --stopping --timeout {{ .Values.drainTimeout }}
                    {{- end }}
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
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- include "fleet.extraContainers" (list . .Values.extraContainers) | indent 8 }}
      volumes:
        {{- include "fleet.volume" . | nindent 8 }}
        - {name: programs, emptyDir: {}}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ quote .Values.tls.existingSecret }}
            items:
              - {key: {{ quote .Values.tls.keyNames.certificate }}, path: tls.crt}
              - {key: {{ quote .Values.tls.keyNames.privateKey }}, path: tls.key}
        {{- end }}
        # Only containers that announce get the token.
        - name: api-access
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
