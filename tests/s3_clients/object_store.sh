# cargo: --path object_store
# The integration tests of the Rust crate object_store, which delta-rs and DataFusion use.
set -euo pipefail
export AWS_BUCKET=bucket AWS_ALLOW_HTTP=true
object_store_tests
