//! One id through errors, logs, audit lines and spans; and what a mount says about itself.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Stdio;
use std::time::Duration;

use anyhow::ensure;
use gfs_client::fs::TraceId;
use gfs_tests::{Cluster, Mounted, Need, Shape, TIMEOUT, eventually, free_address, require};
use serde_json::Value;

use crate::monitoring::metrics::http_get;
use crate::security::authentication::{Person, assert_refused, closed, json_of, operate};
use crate::{complaint, printed, until_printed};

fn audit_lines(cluster: &Cluster) -> anyhow::Result<Vec<Value>> {
    let files = std::fs::read_dir(cluster.data_of("master-1").join("audit"))?;
    let text: String = files.map(|file| std::fs::read_to_string(file?.path())).collect::<Result<_, _>>()?;
    Ok(text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_are_sent_in_groups_keep_their_trace_ids() {
    let cluster = Cluster::start(Shape { masters: 1, ..closed() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for round in ["warm", "f"] {
        let writes = (0..64).map(|number| fs.write(format!("/{round}{number}"), "small").into_future());
        futures::future::try_join_all(writes).await.unwrap();
    }
    let audited = async || {
        let lines = audit_lines(&cluster)?;
        let made =
            lines.iter().filter(|line| line["path"].as_str().is_some_and(|path| path.starts_with("/f")));
        let trace_ids: BTreeSet<TraceId> =
            made.map(|line| line["trail"].as_str().unwrap().parse().unwrap()).collect();
        ensure!(trace_ids.len() == 64, "{trace_ids:?}");
        Ok(Vec::from_iter(trace_ids))
    };
    let trace_ids = eventually("each file has a line with its own trace id", TIMEOUT, audited).await.unwrap();
    let recorded = async || {
        let spans = fs.admin().calls_of_trails(&trace_ids).await?.notes;
        for trace_id in &trace_ids {
            let count = |call| {
                spans
                    .iter()
                    .filter(|span| span.trail == trace_id.raw() && span.call.starts_with(call))
                    .count()
            };
            ensure!(count("Draft") >= 4 && count("Drafts/Publish") >= 1, "{trace_id}");
        }
        Ok(spans)
    };
    let spans = eventually("three replicas and the master have spans", TIMEOUT, recorded).await.unwrap();
    assert!(spans.iter().any(|span| span.call == "Drafts/PublishAll"), "no group was sent");

    let trace_id = trace_ids[0].to_string();
    assert_refused(
        &Person::with_token(&cluster, "ann", &["--uid", "1000"]).run(&["slow"]),
        "administrator or a monitor",
    );
    assert!(
        printed(&Person::with_token(&cluster, "eye", &["--monitor"]).run(&["slow", &trace_id]))
            .contains("Draft")
    );
}

/// Answers one request of OTLP, and returns its spans.
fn collect_spans(collector: &TcpListener) -> Vec<Value> {
    let mut request = BufReader::new(collector.accept().unwrap().0);
    let head: Vec<String> =
        (&mut request).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    assert!(head[0].starts_with("POST /v1/traces "), "{head:?}");
    assert!(head.iter().any(|line| line == "api-key: a b"), "{head:?}");
    let mut body =
        vec![0; head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap().parse().unwrap()];
    request.read_exact(&mut body).unwrap();
    request.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
    let body: Value = serde_json::from_slice(&body).unwrap();
    let resources = body["resourceSpans"].as_array().unwrap();
    resources
        .iter()
        .flat_map(|resource| resource["scopeSpans"][0]["spans"].as_array().unwrap().clone())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_id_of_an_error_leads_to_logs_and_spans() {
    let shape =
        Shape { chunkservers: 1, log: Some("info,openraft=error,gfs_chunkserver=debug"), ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let missing = fs.attributes("/missing").await.unwrap_err();
    assert!(missing.trail().is_some() && !missing.to_string().contains("trail"), "{missing}");
    let unknown = cluster.run_gfs(&["slow", "0123456789abcdef"]).unwrap();
    assert_eq!(unknown.status.code(), Some(3), "{}", complaint(&unknown));

    let large = cluster.directory().join("large").display().to_string();
    std::fs::write(&large, vec![1; 3 << 20]).unwrap();
    operate(&cluster, &["put", "--replication", "1", &large, "/large"]);
    let logged = cluster.logged("version stored");
    let (_, trace_id) = logged[0].split_once("trail=").unwrap();
    until_printed(&cluster, &format!("slow {}", &trace_id[..16]), &["Master/AddChunk"]).await;

    cluster.kill("chunkserver-1").unwrap();
    let impatient = cluster.connect().patience(Duration::from_secs(8)).await.unwrap();
    let lost = impatient.read("/large").await.unwrap_err();
    assert!(lost.to_string().ends_with(&format!("(trace {})", lost.trail().unwrap())), "{lost}");
    let failed = complaint(&cluster.run_gfs(&["cat", "--timeout", "8s", "/large"]).unwrap());
    let trace_id = &failed.split_once("`gfs slow ").expect(&failed).1[..16];
    let look = async || {
        let shown = cluster.run_gfs(&["slow", trace_id])?;
        let text = String::from_utf8_lossy(&shown.stdout);
        ensure!(
            ["gfs cat by client", "and failed", "Calls that servers"].iter().all(|part| text.contains(part)),
            "{shown:?}"
        );
        ensure!(shown.status.success() && complaint(&shown).contains("do not answer: s1"), "{shown:?}");
        Ok(())
    };
    eventually("the error leads to its spans", TIMEOUT, look).await.unwrap();

    // The collector is not there at first. It gets the spans when it comes.
    let address = free_address().unwrap();
    let mut follow = cluster.gfs(&["slow", "--follow", "--otlp", &format!("http://{address}")]).unwrap();
    follow.env("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "").env("OTEL_EXPORTER_OTLP_HEADERS", "api-key=a%20b");
    let mut follow = follow.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut warnings = BufReader::new(follow.stderr.take().unwrap()).lines();
    assert!(warnings.next().unwrap().unwrap().contains("can't post to"));
    let collector = TcpListener::bind(address).unwrap();
    let spans =
        tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(move || collect_spans(&collector))).await;
    follow.kill().unwrap();
    follow.wait().unwrap();
    let trace = format!("{}{trace_id}", &fs.cluster_id().to_string()[..16]);
    let spans: Vec<_> = spans.unwrap().unwrap().into_iter().filter(|span| span["traceId"] == trace).collect();
    let (roots, below): (Vec<_>, Vec<_>) = spans.iter().partition(|span| span["parentSpanId"].is_null());
    assert!(
        roots.len() == 1 && roots[0]["name"] == "gfs cat" && roots[0]["status"]["code"] == 2,
        "{roots:?}"
    );
    assert!(
        !below.is_empty() && below.iter().all(|span| span["parentSpanId"] == roots[0]["spanId"]),
        "{below:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn mount_counts_its_requests_and_losses_without_a_cluster() {
    require!(Need::Fuse);
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let port = free_address().unwrap();
    // The second write fails after this timeout.
    let flags = ["-o", &format!("metrics={port},timeout=30s")];
    let mount = Mounted::new(&cluster, "mount", &flags).unwrap();
    let point = mount.point().display().to_string();
    let mut file = std::fs::File::create(mount.point().join("secret-name")).unwrap();
    file.write_all(b"first").unwrap();
    file.sync_all().unwrap();
    cluster.kill_all().unwrap();
    file.write_all(b"second").unwrap();
    file.sync_all().unwrap_err();

    let counted = async || {
        let stats = json_of(&cluster, &["stats", &point]);
        ensure!(stats["lost_files"] == 1 && stats["recent_errors"].as_u64() >= Some(1), "{stats}");
        Ok(stats)
    };
    let stats = eventually("the loss is counted", TIMEOUT, counted).await.unwrap();
    let writes = stats["requests"].as_array().unwrap().iter().find(|row| row["request"] == "write").unwrap();
    assert_eq!((&writes["count"], &writes["bytes"]), (&2.into(), &11.into()));
    let text = operate(&cluster, &["stats", &format!("{point}/not/looked/up")]);
    assert!(
        text.contains("1 file with lost writes") && text.contains("EIO") && !text.contains("secret"),
        "{text}"
    );

    let (_, page) = http_get(&port, "/metrics").await.unwrap();
    for line in ["gfs_mount_lost_files_total 1", "gfs_mount_bytes_total{request=\"write\"} 11"] {
        assert!(page.lines().any(|found| found == line), "{line} in {page}");
    }
    let elsewhere = cluster.gfs(&["stats"]).unwrap().arg(cluster.directory()).output().unwrap();
    assert!(
        elsewhere.status.code() == Some(2) && complaint(&elsewhere).contains("not a gfs mount"),
        "{elsewhere:?}"
    );
    drop(file);
    mount.kill().unwrap();
}
