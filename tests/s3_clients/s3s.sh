# cargo: s3s-e2e@0.14.1
# The tests of the library s3s, which use the AWS SDK for Rust. `Advanced/STS` is left out: the gateway has no roles.
set -euo pipefail
s3s-e2e --filter Basic --filter 'Advanced/[^S]'
