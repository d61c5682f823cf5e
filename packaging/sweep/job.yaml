# Plays a sweep as an Indexed Job of Kubernetes 1.29 or later. README.md is the manual.
# Set the image and SEEDS. SHARDS must equal `completions`.
apiVersion: batch/v1
kind: Job
metadata:
  name: sim-sweep
spec:
  completionMode: Indexed
  completions: 16
  parallelism: 16
  # A shard that crashes or runs out of memory gets two more attempts. The other shards continue in any case.
  backoffLimitPerIndex: 2
  podFailurePolicy:
    rules:
      # An evicted or preempted shard starts again, and does not use up an attempt.
      - action: Ignore
        onPodConditions:
          - type: DisruptionTarget
            status: "True"
      # 1 is a failing seed and 2 a wrong command. Another attempt would end in the same way.
      - action: FailIndex
        onExitCodes:
          containerName: sim
          operator: In
          values: [1, 2]
  template:
    spec:
      restartPolicy: Never
      # Ends a pod in which a seed hangs.
      activeDeadlineSeconds: 7200
      automountServiceAccountToken: false
      containers:
        - name: sim
          image: registry.example.com/villein-sim:1
          env:
            - name: SEEDS
              value: "0..100000"
            - name: SHARDS
              value: "16"
          args:
            - sweep
            - --seeds=$(SEEDS)
            - --shard=$(JOB_COMPLETION_INDEX)/$(SHARDS)
            - --jobs=1
            - --format=json
            - --out=/out
          resources:
            requests:
              cpu: "1"
              memory: 512Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            seccompProfile:
              type: RuntimeDefault
          # A sweep stops if it cannot write the scenario of a failing seed.
          volumeMounts:
            - name: out
              mountPath: /out
      volumes:
        - name: out
          emptyDir: {}
