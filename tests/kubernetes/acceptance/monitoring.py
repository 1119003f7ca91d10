"""A real Prometheus scrapes every pod, and judges each release by itself.

The Prometheus Operator is in no package. So its kinds are declared here without a schema, and this file
turns the monitors into a configuration, as the operator's manual describes it. Debian's Prometheus can't
ask Kubernetes for pods, so this file lists them, too.
"""

import contextlib
import json
import re
import subprocess
import urllib.parse
from collections.abc import Iterator
from pathlib import Path

from frame import CHART, Json, Namespace, apply, helm, kubectl, nodes, run, until
from frame.commands import RUN

ADDRESS = "127.0.0.1:9090"
VALUES = {
    "storageClass": {"name": "monitored"},
    "monitoring": {"enabled": True, "interval": "5s", "gatewayName": "s3.test"},
    "gateway": {"extraArgs": ["--tls-names=s3.test"]},
}


def declare(kind: str) -> None:
    plural, group = f"{kind.lower()}s", "monitoring.coreos.com"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    apply(head | {"metadata": {"name": f"{plural}.{group}"}, "spec": spec})
    kubectl("wait", "--for=condition=Established", f"crd/{plural}.{group}")


def discover(namespace: Namespace) -> Iterator[Json]:
    """A target for each port of each pod, with the labels that Prometheus' own discovery gives it."""
    for pod in namespace.items("pods"):
        facts = {"namespace": namespace.name, "pod_name": pod["metadata"]["name"]}
        facts |= {f"pod_label_{key}": value for key, value in pod["metadata"]["labels"].items()}
        for port in (port for container in pod["spec"]["containers"] for port in container.get("ports", [])):
            facts["pod_container_port_name"] = port["name"]
            labels = {re.sub(r"\W", "_", f"__meta_kubernetes_{key}"): value for key, value in facts.items()}
            yield {"targets": [f"{pod['status']['podIP']}:{port['containerPort']}"], "labels": labels}


def scrape_config(namespace: Namespace, monitor: Json, folder: Path) -> Json:
    def file_of(reference: Json) -> str:
        file = folder / reference["key"]
        file.write_text(
            until("the Secret is there", lambda: namespace.secret(reference["name"]).get(reference["key"]))
        )
        return str(file)

    def keep(label: str, values: list[str]) -> Json:
        return {"action": "keep", "source_labels": [re.sub(r"\W", "_", label)], "regex": "|".join(values)}

    selector, [endpoint] = monitor["spec"]["selector"], monitor["spec"]["podMetricsEndpoints"]
    wanted = {key: [value] for key, value in selector["matchLabels"].items()}
    wanted |= {one["key"]: one["values"] for one in selector["matchExpressions"]}
    steps = [keep(f"__meta_kubernetes_pod_label_{key}", values) for key, values in wanted.items()]
    steps.append(keep("__meta_kubernetes_pod_container_port_name", [endpoint["port"]]))
    steps.append({"source_labels": ["__meta_kubernetes_namespace"], "target_label": "namespace"})
    steps += [
        {key.replace("Label", "_label"): value for key, value in step.items()}
        for step in endpoint["relabelings"]
    ]
    config = {
        "job_name": monitor["metadata"]["name"],
        "scrape_interval": endpoint["interval"],
        "scheme": endpoint.get("scheme", "http"),
        "static_configs": list(discover(namespace)),
        "relabel_configs": steps,
    }
    if tls := endpoint.get("tlsConfig"):
        config["tls_config"] = {"ca_file": file_of(tls["ca"]["secret"]), "server_name": tls["serverName"]}
        config["authorization"] = {"credentials_file": file_of(endpoint["authorization"]["credentials"])}
    return config


@contextlib.contextmanager
def prometheus(namespace: Namespace, folder: Path) -> Iterator[None]:
    """Runs one beside the control plane, with the monitors and rules of the namespace."""
    for rule in namespace.items("prometheusrules"):
        (folder / f"{rule['metadata']['name']}.rules").write_text(json.dumps(rule["spec"]))
    config = {
        "global": {"evaluation_interval": "5s"},
        "rule_files": ["*.rules"],
        "scrape_configs": [
            scrape_config(namespace, monitor, folder) for monitor in namespace.items("podmonitors")
        ],
    }
    (folder / "config").write_text(json.dumps(config))
    run("promtool", "check", "config", folder / "config")
    flags = [
        f"--config.file={folder}/config",
        f"--storage.tsdb.path={folder}/data",
        f"--web.listen-address={ADDRESS}",
    ]
    with (
        (RUN / "log/prometheus").open("w") as log,
        subprocess.Popen(["prometheus", *flags], stderr=log) as process,
    ):
        try:
            yield
        finally:
            process.kill()


def ask(path: str) -> Json:
    return json.loads(run("curl", "--silent", "--fail", f"http://{ADDRESS}/api/v1/{path}").out)["data"]


def series(query: str) -> list[dict[str, str]]:
    """The labels of each series."""
    return [one["metric"] for one in ask(f"query?query={urllib.parse.quote(query)}")["result"]]


def test_prometheus_scrapes_every_pod_and_alerts(namespace: Namespace, tmp_path: Path) -> None:
    declare("PodMonitor")
    declare("PrometheusRule")
    release = namespace.install(VALUES)
    # Only the rules of a second release, whose masters don't run. They must not mix (rook/rook#13575).
    settings = ["--set=backup.key=none,monitoring.enabled=true", "--show-only=templates/monitoring.yaml"]
    other = helm("template", "other", CHART, f"--namespace={namespace.name}", *settings)
    namespace.kubectl("apply", "--filename=-", input=other)
    namespace.kubectl("delete", "podmonitors", "--selector=app.kubernetes.io/instance=other")
    pods = {
        pod.name
        for component in ("master", "chunkserver", "gateway", "mounter")
        for pod in release.pods(component)
    }

    def are_all_scraped() -> bool:
        targets = ask("targets")["activeTargets"]
        assert all(target["health"] == "up" for target in targets), [
            target["lastError"] for target in targets
        ]
        return {target["labels"]["instance"] for target in targets} == pods

    def firing() -> set[tuple[str, str]]:
        return {(one["release"], one["alertname"]) for one in series('ALERTS{alertstate="firing"}')}

    with prometheus(namespace, tmp_path):
        until("every pod is scraped", are_all_scraped)
        until("a gateway has shown its metrics", lambda: series('gfs_s3_connections{job="gfs"}'))
        until("only the other release lacks a leader", lambda: firing() == {("other", "GfsNoLeader")})
        rules = [rule for group in ask("rules")["groups"] for rule in group["rules"]]
        assert len(rules) == 2 * sum(file.read_text().count("- alert:") for file in CHART.glob("*alerts.yml"))
        for rule in rules:
            assert rule["health"] == "ok", rule
            assert len(re.findall(r"\b(gfs_\w+|up)\b", rule["query"])) == rule["query"].count("release="), (
                rule
            )

        # Without its node, a chunkserver stays away.
        for server in release.pods("chunkserver")[1:]:
            kubectl("cordon", server.node().name)
            server.delete()
        until("its alert fires", lambda: ("gfs", "GfsTooFewChunkservers") in firing())
        kubectl("uncordon", *(node.name for node in nodes()))
