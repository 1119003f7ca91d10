# conda: minio-client=2025.08.13.08.35.41
# The commands of MinIO's client: mirror, anonymous, ilm, version, retention, legalhold, event and rb.
set -euo pipefail
trap 'echo "mc.sh: line $LINENO has failed" >&2' ERR
export MC_CONFIG_DIR=$PWD/mc MC_NO_COLOR=1 MC_QUIET=1 MC_DISABLE_PAGER=1
says() { local text; text=$("${@:2}" 2>&1) && [[ $text == *"$1"* ]] || { echo "wanted \"$1\": $text"; return 1; }; }
refused() { local text; ! text=$("${@:2}" 2>&1) && [[ $text == *"$1"* ]] || { echo "wanted the error \"$1\": $text"; return 1; }; }
# The ids of the versions of an object, the newest first.
ids() { mc ls --versions --json "$1" | sed -n 's/.*"versionId":"\([^"]*\)".*/\1/p'; }
unsigned_status() { curl --silent --output /dev/null --write-out '%{http_code}' "$AWS_ENDPOINT_URL/$1"; }
mc alias set gfs "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >/dev/null

mkdir -p "tree/deep er"; head -c 40000000 /dev/urandom >tree/large; echo text >"tree/deep er/a + b"; echo 1 >tree/gone
# Objects have whole seconds, as in S3: a file of the same second would seem newer than its copy.
find tree -type f -exec touch -d "1 minute ago" {} +
mc mb gfs/site >/dev/null
mc mirror tree gfs/site >/dev/null
rm tree/gone; mc mirror --remove tree gfs/site >/dev/null
[[ -z $(mc diff tree gfs/site) ]]
mc mirror gfs/site copy >/dev/null; diff -r tree copy

echo hello | mc pipe gfs/site/public/page >/dev/null
[[ $(unsigned_status site/public/page) == 403 ]]
mc anonymous set download gfs/site/public >/dev/null
says download mc anonymous get gfs/site/public
[[ $(unsigned_status site/public/page) == 200 && $(unsigned_status site/large) == 403 ]]
mc anonymous set none gfs/site/public >/dev/null
[[ $(unsigned_status site/public/page) == 403 ]]

mc ilm rule add --prefix public/ --expire-days 30 gfs/site >/dev/null
says '"Days":30' mc ilm rule ls --json gfs/site
says Expiration mc stat gfs/site/public/page
refused Transition mc ilm rule add --transition-days 1 --transition-tier COLD gfs/site
mc ilm rule rm --all --force gfs/site >/dev/null

mc mb gfs/history >/dev/null
refused ExcludedPrefixes mc version enable --excluded-prefixes tmp/ gfs/history
mc version enable gfs/history >/dev/null
says enabled mc version info gfs/history
mc ilm rule add --noncurrent-expire-days 7 --expire-delete-marker gfs/history >/dev/null
for text in one two; do echo $text >note; mc cp note gfs/history/a/note >/dev/null; done
[[ $(mc cat --version-id "$(ids gfs/history/a/note | tail -1)" gfs/history/a/note) == one ]]
mc rm gfs/history/a/note >/dev/null
[[ -z $(mc ls gfs/history) && $(ids gfs/history/a/note | wc -l) == 3 ]]
mc undo gfs/history/a/note >/dev/null
[[ $(mc cat gfs/history/a/note) == two ]]
mc version suspend gfs/history >/dev/null
says suspended mc version info gfs/history
mc rm gfs/history/a/note >/dev/null
refused "not empty" mc rb gfs/history
mc rb --force gfs/history >/dev/null

mc mb --with-lock gfs/vault >/dev/null
mc retention set --default governance 1d gfs/vault >/dev/null
says GOVERNANCE mc retention info --default gfs/vault
mc cp note gfs/vault/ruled >/dev/null; mc cp --retention-mode compliance --retention-duration 2d note gfs/vault/kept >/dev/null
says GOVERNANCE mc retention info gfs/vault/ruled
says COMPLIANCE mc retention info gfs/vault/kept
mc retention set compliance 3d gfs/vault/kept >/dev/null
refused "" mc rm --bypass --version-id "$(ids gfs/vault/kept)" gfs/vault/kept
refused "" mc rm --version-id "$(ids gfs/vault/ruled)" gfs/vault/ruled
mc legalhold set gfs/vault/ruled >/dev/null
refused "" mc rm --bypass --version-id "$(ids gfs/vault/ruled)" gfs/vault/ruled
mc legalhold clear gfs/vault/ruled >/dev/null
mc rm --bypass --version-id "$(ids gfs/vault/ruled)" gfs/vault/ruled >/dev/null
refused "" mc rb --force gfs/vault
[[ $(mc ls --versions gfs/vault | awk '{print $NF}') == kept && $(mc cat gfs/vault/kept) == two ]]

python3 - <<'PYTHON' &
from http.server import BaseHTTPRequestHandler, HTTPServer

class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("events", "ab") as events:
            events.write(self.rfile.read(int(self.headers["content-length"])) + b"\n")
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass

HTTPServer(("127.0.0.1", 21200), Receiver).serve_forever()
PYTHON
receiver=$!
trap 'kill $receiver' EXIT
"$GFS_BIN" webhook add hook http://127.0.0.1:21200/ --for /site >/dev/null
mc event add gfs/site arn:minio:sqs::hook:webhook --event put,delete --suffix .jpg >/dev/null
says arn:minio:sqs::hook:webhook mc event ls gfs/site
mc cp note gfs/site/other.txt >/dev/null; mc cp note gfs/site/cat.jpg >/dev/null; mc rm gfs/site/cat.jpg >/dev/null
for _ in $(seq 600); do grep -qs ObjectRemoved events && break; sleep 0.1; done
[[ $(grep -o '"EventName":"[^"]*"' events | uniq | cut -d'"' -f4 | xargs) == "s3:ObjectCreated:Put s3:ObjectRemoved:Delete" ]]
[[ $(grep -c other.txt events) == 0 ]]
mc event rm --force gfs/site >/dev/null
mc rb --force gfs/site >/dev/null
