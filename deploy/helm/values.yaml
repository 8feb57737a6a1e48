# The defaults are in templates/_state.tpl. A template could not tell a default in this file from
# your choice, so it would not notice that an upgrade omits one of your values.

# The image of a release, in your registry. Required.
image:
# A Secret whose entry join.secret admits new nodes. By default, `helm install` creates
# RELEASE-join. Required with `helm template`.
joinSecret:
# Only with your own CA: a Secret with admin.key, ca.crt, router.crt, router.key, and each node's
# certificate and key. By default, a Secret with the release's name is used if it has ca.crt.
secret:

# Number of shards and of replicas (3) at the first start. Later, use `ranch cluster set`.
# By default, the number of shards follows the nodes and their processors.
shards:
replicas:
# With true, you can roll an upgrade back until `ranch upgrade --finish`, and not only for a day.
holdVersion:
# Further settings of ranch.toml, other than [[node]].
config:
# Further host names and IP addresses for the HTTPS certificates, such as [ranch.example.org].
tlsNames:
# Only with `helm template`: set this to true once the cluster runs, so that pods with empty volumes
# never found another. `helm install` records that by itself.
founded:
# The revision of the release that may reset the values which it omits.
resetRevision:

nodes:
  # Number of nodes (3).
  count:
  # The id of a node is its ordinal plus 1. An ordinal whose node was removed needs a new id here,
  # such as {"3": 101}.
  ids: {}
  # Size (20Gi) and class of each node's volume.
  storage:
  storageClass:
  # Minimum time from a node's start until it is ready, and the next one may restart (10).
  minReadySeconds:
  # The revision of the release that may change the pods although one is broken.
  forceRevision:
  # By default, a node requests 1 CPU and 2Gi of memory, and is limited to 2Gi. "" removes an entry.
  resources: {}

# Only with your own CA. Otherwise, each node is also a router.
routers:
  # Number of routers (2).
  count:
  # By default, a router requests 500m CPU and 512Mi of memory, and is limited to 512Mi.
  resources: {}

backup:
  # Schedule in the format of cron, such as "0 3 * * *". By default, there are no backups.
  schedule:
  # A Secret with the job's admin.key, and the cluster's ca.crt. Required without your own CA.
  loginSecret:
  # A PersistentVolumeClaim for the backups. Or an address s3://BUCKET/PREFIX.
  claim:
  s3:
  # An existing ServiceAccount whose role may use the bucket. Or a Secret with the AWS_* variables.
  serviceAccount:
  s3Secret:
  # Outside EKS: the role for which the job exchanges a token of its ServiceAccount, and the
  # token's audience (sts.amazonaws.com).
  webIdentity:
    roleArn:
    audience:
  # Further variables, such as {AWS_REGION: eu-west-1}.
  env: {}
  # A Secret whose entry backup.key encrypts the backups. `ranch backup --new-key backup.key`
  # creates the key. Keep a copy outside the cluster, because no backup can be read without it.
  encryptionSecret:
  # Options of `ranch backup` (["--keep", "30"]).
  args:
