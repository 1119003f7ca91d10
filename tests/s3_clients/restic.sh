# conda: restic=0.18.1 minio-client=2025.08.13.08.35.41
# restic keeps its backups in a locked bucket. An intruder with its key deletes everything, and the backups come back.
set -euo pipefail
trap 'echo "restic.sh: line $LINENO has failed" >&2' ERR
export MC_CONFIG_DIR=$PWD/mc MC_QUIET=1 RESTIC_CACHE_DIR=$PWD/cache RESTIC_PASSWORD=door RESTIC_REPOSITORY=s3:$AWS_ENDPOINT_URL/backups
mc alias set admin "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >/dev/null
mc mb --with-lock admin/backups >/dev/null
mc retention set --default compliance 30d admin/backups >/dev/null
read -r AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY < <("$GFS_BIN" key create --json --write /backups |
    python3 -c 'import json, sys; key = json.load(sys.stdin); print(key["key"], key["secret"])')
mc alias set intruder "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >/dev/null

mkdir -p tree/deep; head -c 40000000 /dev/urandom >tree/large; echo one >tree/deep/small
restic --quiet init >/dev/null
restic --quiet backup tree
head -c 20000000 /dev/urandom >tree/large
restic --quiet backup tree
# Pruning only adds delete markers, so it works although nothing can be removed.
restic --quiet forget --keep-last 1 --prune
restic --quiet check --read-data

sleep 1.1; before=$(date -u +%Y-%m-%dT%H:%M:%SZ); sleep 1.1
mc rm --recursive --force intruder/backups >/dev/null
[[ -z $(mc ls --recursive admin/backups) ]]
versions=$(mc ls --recursive --versions admin/backups | grep -c ' PUT ')
if mc rm --recursive --force --versions --bypass intruder/backups >/dev/null 2>&1; then exit 1; fi
if "$GFS_BIN" rm -r /backups 2>/dev/null; then exit 1; fi
[[ $(mc ls --recursive --versions admin/backups | grep -c ' PUT ') == "$versions" ]]

mc cp --recursive --rewind "$before" admin/backups/ rescued/ >/dev/null
restic --quiet --repo rescued --no-cache restore latest --target restored
diff -r tree restored/tree
