//! Keys that expire.

use anyhow::ensure;
use gfs_tests::s3::{self, Authentication, Client};
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually};

use super::{Gateway, Key, NO_KEY, send};
use crate::security::authentication::operate;

#[tokio::test(flavor = "multi_thread")]
async fn expired_key_and_its_urls_are_refused_until_renewed() {
    let cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    let key = Key::new(&cluster, &["--expires", "1ms"]);
    let gateway = Gateway::start(&cluster).await;
    assert!(operate(&cluster, &["key", "list"]).contains("EXPIRED"));
    let signer = s3::Key { id: key.id.clone(), secret: key.secret.clone() };
    let presigning = Client::new(&gateway.address, Authentication::Presigned(signer));
    gateway.refuses(&key, "GET /", NO_KEY);
    assert!(send(&presigning, "GET /", &[]).contains("this access key has expired"));

    operate(&cluster, &["key", "renew", &key.id, "--expires", "90d"]);
    let is_accepted = async || {
        let answer = send(&presigning, "GET /", &[]);
        ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        Ok(())
    };
    eventually("the gateway has the new date", TIMEOUT, is_accepted).await.unwrap();
}
