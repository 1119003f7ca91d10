//! Runs the integration tests of the crate object_store on the bucket in `AWS_BUCKET`. The tests delete
//! everything in this bucket. Each test panics if it fails.

use object_store::aws::{AmazonS3Builder, Checksum, S3CopyIfNotExists};
use object_store::{Error, ObjectStoreExt, integration as test};

#[tokio::main]
async fn main() -> object_store::Result<()> {
    #[expect(deprecated, reason = "reqwest needs a provider for TLS, but these tests use plain HTTP")]
    let provider = rustls::crypto::ring::default_provider();
    provider.install_default().expect("no other provider is installed");
    let builder = AmazonS3Builder::from_env().with_copy_if_not_exists(S3CopyIfNotExists::Multipart);
    let store = builder.clone().build()?;

    // Keep this order, in which the crate runs the tests too: some of them need what the previous test has
    // left in the bucket.
    test::put_get_delete_list(&store).await;
    test::list_with_offset_exclusivity(&store).await;
    test::get_opts(&store).await;
    test::list_uses_directories_correctly(&store).await;
    test::list_with_delimiter(&store).await;
    test::rename_and_copy(&store).await;
    test::stream_get(&store).await;
    println!("ok: objects and lists");
    test::multipart(&store, &store).await;
    test::multipart_with_opts(&store, &store).await;
    test::multipart_put_part_out_of_order(&store, &store).await;
    test::multipart_race_condition(&store, true).await;
    test::multipart_out_of_order(&store).await;
    println!("ok: multipart uploads");
    test::put_get_attributes(&store).await;
    test::list_paginated(&store, &store).await;
    test::copy_if_not_exists(&store).await;
    test::copy_rename_nonexistent_object(&store).await;
    test::put_opts(&store, true).await;
    println!("ok: attributes, pages and conditions");

    let missing = test::get_nonexistent_object(&store, None).await;
    assert!(matches!(missing, Err(Error::NotFound { .. })), "{missing:?}");
    let elsewhere = builder.clone().with_bucket_name("missing").build()?;
    let missing = elsewhere.put(&"a".into(), "b".into()).await;
    assert!(matches!(missing, Err(Error::NotFound { .. })), "{missing:?}");
    for other in [
        builder.clone().with_unsigned_payload(true),
        builder.clone().with_checksum_algorithm(Checksum::SHA256),
        builder.with_checksum_algorithm(Checksum::CRC64NVME),
    ] {
        test::put_get_delete_list(&other.build()?).await;
    }
    println!("ok: unsigned bodies and checksums");
    Ok(())
}
