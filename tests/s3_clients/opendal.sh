# needs: opendal==0.47.12 pytest==9.2.0 pytest-asyncio==1.5.0 python-dotenv==1.2.4
# source: opendal==0.47.12
# The behaviour tests of OpenDAL, without those that use servers of their own. Only its source package contains them.
set -euo pipefail
export OPENDAL_TEST=s3 OPENDAL_S3_BUCKET=bucket OPENDAL_S3_ENDPOINT=$AWS_ENDPOINT_URL OPENDAL_S3_REGION=$AWS_DEFAULT_REGION
export OPENDAL_S3_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID OPENDAL_S3_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY
cp -r "$GFS_S3_TEST_SOURCE/bindings/python/tests" tests
pytest -q -p no:cacheprovider -o asyncio_default_fixture_loop_scope=function \
    --ignore tests/test_file_http_requests.py --ignore tests/test_sync_gil.py tests
