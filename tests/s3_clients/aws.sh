# needs: awscli==1.46.3
# The commands of the aws CLI.
set -euo pipefail
mkdir -p tree/deep && head -c 20000000 /dev/urandom >tree/large && for n in $(seq 50); do echo "$n" >"tree/deep/$n"; done
aws s3 mb s3://made
aws s3 cp tree/large s3://made/large --no-progress
aws s3 cp s3://made/large - | cmp - tree/large
echo from a pipe | aws s3 cp - s3://made/pipe
[[ $(aws s3 cp s3://made/pipe -) == "from a pipe" ]]
aws s3 sync tree s3://made/tree --no-progress >/dev/null
[[ -z $(aws s3 sync tree s3://made/tree) ]] || { echo "the second sync has copied something"; exit 1; }
rm tree/deep/7
[[ $(aws s3 sync --delete tree s3://made/tree) == "delete: s3://made/tree/deep/7" ]]
aws s3 sync s3://made/tree copy --no-progress >/dev/null && diff -r tree copy
[[ $(aws s3 ls s3://made/tree/ | awk '{print $NF}' | xargs) == "deep/ large" ]]
aws s3 ls --recursive --summarize s3://made | grep "Total Objects: 52" >/dev/null
aws s3 mv s3://made/pipe s3://made/moved && aws s3 cp s3://made/moved s3://bucket/other
aws s3api head-object --bucket bucket --key other >/dev/null
python3 -c 'import sys, urllib.request as r; sys.exit(r.urlopen(sys.argv[1]).read() != b"from a pipe\n")' "$(AWS_DEFAULT_REGION=us-east-1 aws s3 presign s3://bucket/other)"
aws s3 rm --recursive s3://made --quiet
aws s3 rb s3://made
