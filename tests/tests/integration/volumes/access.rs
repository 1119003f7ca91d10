//! Users, keys and the mode are the root group's, and hold in every metadata volume.

use std::sync::Arc;

use anyhow::{Context, ensure};
use gfs_proto::access::table::Method;
use gfs_proto::access::{Gate, Token, token_net};
use gfs_proto::leader::Master;
use gfs_proto::net::{self, Net, TcpNet};
use gfs_proto::volume::Volume;
use gfs_proto::{Environment, Error, pb};
use gfs_tests::{Cluster, ROOT_GROUP, Role, Shape, TIMEOUT, eventually};

use crate::complaint;
use crate::security::access_table::Unreadable;
use crate::security::authentication::{Person, closed, operate};
use crate::security::rotation::{are_servers_ready, prepare, start_relay, wait_for_access};

/// Looks up a volume's top directory at its first master, on a new connection.
async fn look_up(volume: &Volume, net: &Arc<dyn Net>) -> Result<(), Error> {
    let master = Master::of_cluster(net::channel(net.clone(), &volume.masters[0], TIMEOUT)?, volume.cluster);
    let at = Some(pb::Address { path: volume.path.to_string(), ..Default::default() });
    master.files().look(pb::LookRequest { at, ..Default::default() }).await?;
    Ok(())
}

async fn until_answer(
    what: &str,
    volume: &Volume,
    net: &Arc<dyn Net>,
    is_wanted: impl Fn(&Result<(), Error>) -> bool,
) {
    let answered = eventually(what, TIMEOUT, async || {
        let answer = look_up(volume, net).await;
        ensure!(is_wanted(&answer), "{answer:?}");
        Ok(())
    });
    answered.await.unwrap();
}

fn is_not_serving(answer: &Result<(), Error>) -> bool {
    matches!(answer, Err(Error::VolumeUnavailable { .. }))
}

fn is_shut_out(answer: &Result<(), Error>) -> bool {
    matches!(answer, Err(Error::NotLoggedIn { .. }))
}

fn net_of_new_user(cluster: &Cluster, name: &str) -> Arc<dyn Net> {
    let token = Token::parse(&Person::with_token(cluster, name, &["--uid", "1000", "--gid", "1000"]).token());
    token_net(Arc::new(TcpNet), vec![token.unwrap()], None).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_user_and_revoked_server_are_out_of_a_volume() {
    let mut cluster = Cluster::start(Shape { chunkservers: 1, ..closed() }).await.unwrap();
    let master = cluster.add_volume("/v", 1).await.unwrap().remove(0);
    let volume = cluster.listed_volume("/v").await.unwrap();
    let [ann, bob] = ["ann", "bob"].map(|name| net_of_new_user(&cluster, name));
    until_answer("Bob is let in", &volume, &bob, Result::is_ok).await;
    look_up(&volume, &ann).await.unwrap();
    operate(&cluster, &["user", "remove", "ann"]);
    assert!(is_shut_out(&look_up(&volume, &ann).await), "as soon as the command returns");

    let server = Gate::open(&[cluster.data_of("chunkserver-1")], &Environment::real()).unwrap();
    let channel = net::channel(server.net(Arc::new(TcpNet)), &volume.masters[0], TIMEOUT).unwrap();
    let ask = async || Master::of_cluster(channel.clone(), volume.cluster).leader(pb::LeaderRequest {}).await;
    ask().await.unwrap();
    cluster.expect_error("revoked");
    operate(&cluster, &["server", "revoke", "s1"]);
    assert!(matches!(ask().await.map_err(Error::from), Err(Error::NotLoggedIn { .. })));

    // The volume misses a removal, and comes back while the root group can't reach it. So does a restored one.
    cluster.kill(&master).unwrap();
    let refused = cluster.run_gfs(&["user", "remove", "bob", "--timeout", "8s"]).unwrap();
    assert!(!refused.status.success() && complaint(&refused).contains("/v"), "{refused:?}");
    cluster.pause_group(ROOT_GROUP).unwrap();
    cluster.restart(&master).unwrap();
    let has_started = |answer: &Result<(), Error>| {
        assert!(answer.is_err(), "a removed user was served");
        is_not_serving(answer)
    };
    until_answer("the volume waits for an update", &volume, &bob, has_started).await;
    cluster.resume_group(ROOT_GROUP).unwrap();
    until_answer("the volume knows of the removal", &volume, &bob, is_shut_out).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn securing_and_ca_rotation_count_the_masters_of_volumes() {
    let mut cluster =
        Cluster::start(Shape { chunkservers: 1, closed: false, ..Shape::default() }).await.unwrap();
    cluster.add_volume("/v", 1).await.unwrap();
    let volume = cluster.listed_volume("/v").await.unwrap();
    // All that reaches a shadow of the volume passes a relay.
    let shadow = cluster.prepare_volume_master("/v", Role::Shadow).unwrap();
    let (relay, seen) = start_relay(cluster.address_of(&shadow).unwrap()).await;
    cluster.set_flag(&shadow, "--advertise", Some(&relay)).unwrap();
    cluster.restart(&shadow).unwrap();
    let is_listed =
        async || cluster.listed_volume("/v").await?.masters.into_iter().find(|at| *at == relay).context("no");
    eventually("the root group knows the shadow", TIMEOUT, is_listed).await.unwrap();

    prepare(&cluster, "master-1").await;
    cluster.kill(&shadow).unwrap();
    let refused = cluster.run_gfs(&["access", "close", "--lock-out-clients", "--timeout", "8s"]).unwrap();
    assert!(!refused.status.success() && complaint(&refused).contains(&relay), "{refused:?}");
    cluster.restart(&shadow).unwrap();
    wait_for_access(&cluster, "the shadow is back", are_servers_ready).await;
    operate(&cluster, &["access", "close", "--lock-out-clients"]);
    let stranger: Arc<dyn Net> = Arc::new(TcpNet);
    assert!(is_shut_out(&look_up(&volume, &stranger).await));
    let cas = cluster.connect().await.unwrap().identity().await.unwrap().authorities;
    let has_passed = |part: &[u8]| seen.lock().unwrap().windows(part.len()).any(|window| window == part);
    assert!(has_passed(b"gfs authority") && !has_passed(&cas[0]), "only the temporary key is in clear");

    cluster.kill_group("/v").unwrap();
    assert!(!cluster.run_gfs(&["access", "renew-ca", "--timeout", "8s"]).unwrap().status.success());
    let finish = ["access", "renew-ca", "--finish", "--lock-out-clients"];
    let refused = cluster.run_gfs(&[&finish[..], &["--timeout", "8s"]].concat()).unwrap();
    assert!(complaint(&refused).contains("--anyway"));
    cluster.restart_group("/v").unwrap();
    wait_for_access(&cluster, "the volume has the new CA", are_servers_ready).await;
    operate(&cluster, &finish);
    until_answer("a new token works", &volume, &net_of_new_user(&cluster, "ann"), Result::is_ok).await;
}

/// What a master does with a call that is sent with or without its cluster id.
async fn outcome_of(
    channel: &tonic::transport::Channel,
    method: Method,
    cluster: Option<String>,
) -> &'static str {
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    let mut request = tonic::Request::new(Unreadable { first: 1 });
    if let Some(cluster) = cluster {
        request.metadata_mut().insert(gfs_proto::leader::CLUSTER_KEY, cluster.parse().unwrap());
    }
    let path = format!("/gfs.v1.{}", method.name()).try_into().unwrap();
    grpc.ready().await.unwrap();
    let answer =
        grpc.server_streaming(request, path, tonic_prost::ProstCodec::<Unreadable, ()>::default()).await;
    match answer.map(drop).map_err(Error::from) {
        Err(Error::IsVolume { .. }) => "root",
        Err(Error::HasVolumes {}) => "refused",
        Ok(()) | Err(_) => "taken",
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_rpc_goes_to_the_group_of_its_row() {
    let mut cluster =
        Cluster::start(Shape { chunkservers: 0, closed: false, ..Shape::default() }).await.unwrap();
    cluster.add_volume("/v", 1).await.unwrap();
    let volume = cluster.listed_volume("/v").await.unwrap();
    let [at_root, at_volume] = [&cluster.masters()[0], &volume.masters[0]]
        .map(|address| net::channel(Arc::new(TcpNet), address, TIMEOUT).unwrap());
    let mut rows = std::collections::BTreeMap::<String, String>::new();
    let mut methods: Vec<_> = Method::ALL
        .iter()
        .filter(|method| {
            !["Chunkserver/", "Batches/", "BulkGrants/", "Shards/"]
                .iter()
                .any(|service| method.name().starts_with(service))
        })
        .collect();
    // This request has no field that could be wrong, so it does remove the volume.
    methods.sort_by_key(|method| matches!(method, Method::VolumesRetire));
    for method in methods {
        let heading = format!(
            "older program at the root group: {}; at a volume: {}; newer one at a volume: {}",
            outcome_of(&at_root, *method, None).await,
            outcome_of(&at_volume, *method, None).await,
            outcome_of(&at_volume, *method, Some(volume.cluster.to_string())).await
        );
        *rows.entry(heading).or_default() += &format!("    {}\n", method.name());
    }
    let table: String = rows.iter().map(|(heading, methods)| format!("{heading}\n{methods}")).collect();
    expect_test::expect_file!["access_table.txt"].assert_eq(&table);
}
