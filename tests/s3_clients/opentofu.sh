# conda: opentofu=1.11.5 minio-client=2025.08.13.08.35.41
# OpenTofu keeps its state in a bucket with versions. Its lock is an object that it creates on condition, over a delete marker.
set -euo pipefail
trap 'echo "opentofu.sh: line $LINENO has failed" >&2' ERR
export MC_CONFIG_DIR=$PWD/mc MC_QUIET=1 TF_CLI_CONFIG_FILE=/dev/null TF_IN_AUTOMATION=1 TF_INPUT=0 TF_CLI_ARGS=-no-color
mc alias set gfs "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >/dev/null
mc mb --with-versioning gfs/state >/dev/null
mkdir project; cd project
cat >main.tf <<TOFU
terraform {
  backend "s3" {
    bucket                      = "state"
    key                         = "site/tofu.tfstate"
    region                      = "gfs"
    endpoints                   = { s3 = "$AWS_ENDPOINT_URL" }
    use_path_style              = true
    use_lockfile                = true
    skip_credentials_validation = true
    skip_region_validation      = true
    skip_requesting_account_id  = true
    skip_metadata_api_check     = true
  }
}
variable "size" {}
resource "terraform_data" "site" {
  triggers_replace = var.size
  provisioner "local-exec" { command = "touch begun; timeout 60 sh -c 'while [ -e wait ]; do sleep 0.1; done'" }
}
output "size" { value = var.size }
TOFU
tofu init >/dev/null
tofu apply -auto-approve -var size=small >/dev/null

rm begun; touch wait
tofu apply -auto-approve -var size=large >/dev/null &
for _ in $(seq 600); do [[ -e begun ]] && break; sleep 0.1; done
if second=$(tofu apply -auto-approve -var size=other 2>&1); then echo "two runs have held the lock"; exit 1; fi
[[ $second == *"Error acquiring the state lock"* && $second == *PreconditionFailed* ]]
rm wait; wait $!

[[ $(tofu output -raw size) == large && $(mc ls gfs/state/site/ | awk '{print $NF}') == tofu.tfstate ]]
first=$(mc ls --versions --json gfs/state/site/tofu.tfstate | grep '"key":"tofu.tfstate"' | sed -n '$s/.*"versionId":"\([^"]*\)".*/\1/p')
[[ $(mc cat --version-id "$first" gfs/state/site/tofu.tfstate) == *'"small"'* ]]
tofu destroy -auto-approve -var size=large >/dev/null
