# needs: s3cmd==2.4.0
# The commands of s3cmd.
set -euo pipefail
touch s3cfg
s3() { s3cmd --config s3cfg --no-ssl --host 127.0.0.1:21100 --host-bucket 127.0.0.1:21100 --region gfs --no-progress "$@"; }
mkdir -p tree/deep && head -c 20000000 /dev/urandom >tree/large && echo text >tree/deep/small
s3 mb s3://s3cmd
s3 put --recursive tree s3://s3cmd/ >/dev/null
s3 sync tree s3://s3cmd/ | grep -q upload && { echo "the second sync has copied something"; exit 1; }
mkdir copy && s3 get --recursive s3://s3cmd/tree copy/ >/dev/null && diff -r tree copy/tree
s3 info s3://s3cmd/tree/large | grep "File size: 20000000" >/dev/null
s3 cp s3://s3cmd/tree/large s3://s3cmd/copied && s3 mv s3://s3cmd/copied s3://s3cmd/moved
s3 ls --recursive s3://s3cmd | awk '{print $NF}' | xargs | grep -x "s3://s3cmd/moved s3://s3cmd/tree/deep/small s3://s3cmd/tree/large" >/dev/null
s3 del --recursive --force s3://s3cmd >/dev/null
s3 rb s3://s3cmd
