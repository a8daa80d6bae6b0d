{{ include "fleet.hookPod" (list . "doctor" "test") }}
      args: [doctor, --no-queues, --expect={{ .Values.autoscaling.minReplicas }}, --wait=60]
---
# Above maxReplicas, the autoscaler stops all extra brokers at once. So this hook refuses an upgrade or a
# rollback if the messages would not fit. A fleet that does not answer passes, so that you can repair it.
{{ include "fleet.hookPod" (list . "check-capacity" "pre-upgrade,pre-rollback") }}
      command:
        - sh
        - -c
        - |
          node cli/index.js brokers --json --brokers=dns+{{ .Release.Name }}-broker:6379 | node -e '
            const { brokers } = JSON.parse(fs.readFileSync(0));
            const size = {{ ternary .Values.autoscaling.maxReplicas "brokers.length" .Values.autoscaling.enabled }};
            const room = Math.floor(0.85 * size * {{ include "fleet.mebibytes" .Values.redis.maxmemory }});
            const used = Math.ceil(brokers.reduce((sum, broker) => sum + broker.usedBytes, 0) / 2 ** 20);
            console.log(`${brokers.length} brokers were found, and hold ${used} MiB. This revision has room for ${room} MiB.`);
            if (used > room) {
              console.log("After a refused rollback, roll back to the revision that runs. Until then, Helm refuses upgrades.");
              process.exit(1);
            }'
