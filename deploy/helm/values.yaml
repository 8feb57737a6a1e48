# The image of a release, in your registry. Required.
image: ""
# Secret with admin.key, ca.crt, router.crt, router.key, and the certificate and key of each node.
# By default it has the name of the release.
secret: ""

# Number of shards and of replicas at the first start. Later, use `ranch cluster set`.
# With null, the number of shards follows the nodes and their processors.
shards: null
replicas: 3
# Further sections of ranch.toml, other than [cluster], [router], [tls] and [[node]].
config: ""

nodes:
  count: 3
  # The id of a node is its ordinal plus 1. An ordinal whose node was removed needs a new id here,
  # such as {"3": 101}.
  ids: {}
  storage: 20Gi
  storageClass: ""
  # Pause between the restarts of two nodes, once all have caught up. Kubernetes before 1.34 may
  # ignore it.
  minReadySeconds: 30
  # The revision of the release that may stop nodes although one is down or catching up.
  forceRevision: 0
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 2Gi}

routers:
  count: 2
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 512Mi}

backup:
  # Schedule in the format of cron, such as "0 3 * * *". Empty for no backups.
  schedule: ""
  # A PersistentVolumeClaim for the backups. Or an address s3://BUCKET/PREFIX.
  claim: ""
  s3: ""
  # An existing ServiceAccount whose role may use the bucket. Or a Secret with the AWS_* variables.
  serviceAccount: ""
  s3Secret: ""
  # Outside EKS: the role for which the job exchanges a token of its ServiceAccount.
  webIdentity:
    roleArn: ""
    audience: sts.amazonaws.com
  # Further variables, such as {AWS_REGION: eu-west-1}.
  env: {}
  # A Secret whose entry backup.key encrypts the backups. `ranch backup --new-key backup.key`
  # creates the key. Keep a copy outside the cluster, because no backup can be read without it.
  encryptionSecret: ""
  args: ["--keep", "30"]
