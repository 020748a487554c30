# A database, a collector of logs on every node, and a migration that runs against the database after each change.
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: db
        image: actorium.local/busybox:1
        command: [sh, -c, "echo {{ .Values.version }} >> /data/versions; exec httpd -f -p 8080 -h /data"]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: collector}
spec:
  selector: {matchLabels: {app: collector}}
  template:
    metadata: {labels: {app: collector}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: collector
        image: actorium.local/busybox:1
        command: [sleep, "100000"]
        env: [{name: VERSION, value: "{{ .Values.version }}"}]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations: {helm.sh/hook: "post-install,post-upgrade,post-rollback"}
spec:
  template:
    spec:
      restartPolicy: OnFailure
      containers:
      - name: migrate
        image: actorium.local/busybox:1
        command: [wget, -qO-, "http://db-0.db:8080/versions"]
