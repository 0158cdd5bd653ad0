# Restores a backup from standard input into a new volume for lockd-0. docs/kubernetes.md has the steps.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-lockd-0 # the StatefulSet finds it by this name
  labels: {app.kubernetes.io/name: lockd}
spec: # as in volumeClaimTemplates
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 10Gi}}
---
apiVersion: v1
kind: Pod
metadata:
  name: lockd-restore
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: lockd
      image: lockd # set the image of the StatefulSet
      imagePullPolicy: IfNotPresent
      args: [restore, --from=-]
      stdin: true
      stdinOnce: true
      env:
        - {name: LOCKD_NAME, value: lockd-0}
        - {name: LOCKD_DATA_DIR, value: /data/lockd}
        - name: LOCKD_CLUSTER
          valueFrom: {configMapKeyRef: {name: lockd, key: LOCKD_CLUSTER}}
        - {name: LOCKD_PEER_CERT, value: /certificates/lockd-0.crt}
        - {name: LOCKD_PEER_KEY, value: /certificates/lockd-0.key}
        - {name: LOCKD_PEER_CA, value: /certificates/ca.crt}
      resources:
        requests: {cpu: 250m, memory: 256Mi}
        limits: {memory: 1Gi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: certificates, mountPath: /certificates, readOnly: true}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - {name: tmp, emptyDir: {}}
    - name: data
      persistentVolumeClaim: {claimName: data-lockd-0}
    - name: certificates
      secret: {secretName: lockd-certificates, defaultMode: 0440}
