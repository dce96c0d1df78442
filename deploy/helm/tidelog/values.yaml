# docs/operating/kubernetes.md has the recipes.

# Build it with `cargo xtask image`, and push it to where your nodes can pull it.
image: tidelog:local
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# Number of brokers. Pod N is broker N, from 1. Decommission a broker before you lower this.
replicas: 3
# Brokers 1 to this number form the cluster, and later ones find it through them. In a running
# cluster, `tidelog cluster voters` changes who votes.
voters: 3

storage:
  # Kubernetes refuses a change of these two after the installation.
  size: 20Gi
  className: ""
  # Lets an added pod start on the volume of an earlier pod with its number. That works only if
  # the earlier broker was never decommissioned.
  reuse: false

# Raise these two together; see "Sizing" in docs/operating/operations.md.
memoryBudget: 256MiB
resources:
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 1Gi}

# A new installation needs this or TLS. It lets every pod that reaches the cluster do everything.
open: false

tls:
  # Without TLS there are no logins, and only the network policy protects the cluster.
  enabled: false
  # Broker N uses the secret PREFIX-broker-N, and the admin pod PREFIX-admin. Each holds ca.crt,
  # tls.crt and tls.key. The default is the name of the StatefulSet.
  secretPrefix: ""

# The providers of single sign-on, each with the keys of docs/operating/sign-on.md, such as
# `{issuer: "https://login.example.com", audience: tidelog}`. They need TLS. Brokers get their
# service account's files only if a `token_file` or `ca_file` names one.
oidc: []
# A secret that is mounted at /oidc, for the providers' `console_secret_file` and `ca_file`.
oidcSecret: ""

# An object store for old records and restore points; see docs/operating/tiered-storage.md.
bucket:
  # Such as s3://logs/prod, gs://… or az://…
  url: ""
  # The store's settings, such as `region: eu-west-1`.
  options: {}
  # A secret with the entries `credentials` and `key`. It is mounted at /bucket, and brokers follow
  # its changes without a restart.
  secret: ""
  # `secret`; `instance` for the role of serviceAccountName or of the node; `env` for extraEnv.
  credentials: secret
  # Encrypts restore points with the secret's `key`. Keep a copy of it outside Kubernetes.
  encrypt: true
  # This comes on top of memoryBudget, so raise `resources` with it.
  memory: 128MiB
  # The id of a lost cluster. Empty volumes are filled from its newest restore point.
  recover: ""

# Serves RabbitMQ's management API at port 15672; see docs/using/rabbitmq-api.md.
rabbitmqApi: false

# An existing service account for the brokers.
serviceAccountName: ""

networkPolicy:
  enabled: true
  # The pods that may use the client ports and HTTP, as in a NetworkPolicy's `from`. The default
  # is every pod of this namespace. Add your Prometheus.
  clients:
    - podSelector: {}

# A pod for commands: kubectl exec deploy/NAME-admin -- tidelog topic list. With TLS, everyone who
# may run commands in it is the super user.
admin:
  enabled: true

# A cron schedule for `tidelog cluster balance --yes`, such as "0 3 * * 6". Choose a quiet hour,
# because copies raise producers' latency.
balanceSchedule: ""

# Further names under which the console and /metrics are called, such as an ingress's host.
allowedHosts: []
# Further keys of docs/reference/configuration.md, such as `defaults.partitions: 6`.
config: {}
extraEnv: []

# Keeps brokers on different nodes. Turn it off only for a trial with fewer nodes than brokers.
onePerNode: true
nodeSelector: {}
tolerations: []
podAnnotations: {}
podLabels: {}
clusterDomain: cluster.local
