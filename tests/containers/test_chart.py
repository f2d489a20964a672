"""The Helm chart, on the control plane and the pods of `support.kubernetes`."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import headwater
import pytest
import yaml
from support.containers import PODMAN, ROOT, Network, issue_certificate, run, succeeds
from support.kubernetes import CHART, DOMAIN, PROGRAMS, Kubernetes

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

PASSWORD = r'a "pass\word" with $igns:='
ORDERS = {"name": "orders", "partitions": 8, "config": {"retention.ms": 86_400_000}}


@pytest.fixture
def kubernetes(tmp_path: Path, network: Network) -> Iterator[Kubernetes]:
    with ExitStack() as cleanup:
        yield Kubernetes(tmp_path, network, cleanup)


@pytest.fixture
def values(image: str) -> dict[str, Any]:
    repository, tag = image.split(":")
    return {"image": {"repository": repository, "tag": tag}, "topics": [ORDERS]}


def command(words: str, pod: str = "headwater-0") -> str:
    return run(*PODMAN, "exec", pod, "headwater", *words.split())


def replicas() -> list[list[int]]:
    return [partition["replicas"] for partition in json.loads(command("topic describe orders --json"))[0]["partitions"]]


@contextmanager
def without_a_failed_write(network: Network, settings: dict[str, str]) -> Iterator[None]:
    """Writes with librdkafka while the block runs, and checks that each record is stored once."""
    program = [*network.python, ROOT / "tests/support/programs/write_until_closed.py", "orders", json.dumps(settings)]
    with subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as writer:
        try:
            assert writer.stdout.readline() == "writing\n"
            yield
            count = int(writer.communicate()[0])
        finally:
            writer.kill()
    assert sorted(map(int, command("consume orders").split())) == list(range(count))
    print(f"{count} records were written")


def test_a_secured_cluster_is_updated_under_load(
    kubernetes: Kubernetes, network: Network, values: dict[str, Any], tmp_path: Path
) -> None:
    issue_certificate(tmp_path, f"*.headwater-nodes.{DOMAIN}", f"*.{DOMAIN}")
    files = {name: (tmp_path / name).read_text() for name in ("tls.key", "tls.crt", "ca.crt")}
    kubernetes.create("Secret", {"name": "tls"}, stringData=files)
    kubernetes.create("Secret", {"name": "users"}, stringData={"admin": PASSWORD, "shop": "secret\n"})
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    kubernetes.create("PersistentVolumeClaim", {"name": "backup"}, spec=claim)
    values["security"] = {"tlsSecret": "tls", "usersSecret": "users"}
    values["external"] = {"enabled": True, "host": f"headwater-external-{{index}}.{DOMAIN}"}
    values["backup"] = {"enabled": True, "location": "/backup/all", "claim": "backup", "args": ["--interval", "5s"]}
    kubernetes.install(values)

    assert [sorted(nodes) for nodes in replicas()] == [[0, 1, 2]] * 8
    kubernetes.run_until(lambda: succeeds(*PODMAN, "exec", "headwater-0", "headwater", "cluster", "status"))
    assert {node["rack"] for node in json.loads(command("cluster status --json"))["nodes"]} == {"a", "b", "c"}
    kubernetes.run_until(lambda: kubernetes.get("pdb/headwater")["status"]["disruptionsAllowed"] == 1)
    scrape = [
        *network.enter,
        "curl",
        "--fail",
        "--cacert",
        tmp_path / "ca.crt",
        f"https://headwater.{DOMAIN}:8082/metrics",
    ]
    assert "kafka_controller" in run(*scrape, "--user", f"admin:{PASSWORD}")
    assert not succeeds(*scrape)

    assert "unknown" not in run(*PODMAN, "exec", "headwater-0", "ready.py")

    command("acl allow shop write topic orders")
    outside = {
        "bootstrap.servers": f"headwater-external-0.{DOMAIN}:9094",
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(tmp_path / "ca.crt"),
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "shop",
        "sasl.password": "secret",
    }
    # The new pods use the other form of the key store.
    combined = {"stringData": {"tls-combined.pem": files["tls.key"] + files["tls.crt"]}}
    kubernetes.kubectl("patch", "secret/tls", "--patch", json.dumps(combined))
    before = dict(network.addresses)
    with without_a_failed_write(network, outside):
        kubernetes.install(values | {"config": {"log.retention.bytes": 10**10}, "topics": [ORDERS, {"name": "new"}]})
    ((backup, _),) = before.items() & network.addresses.items()
    assert "new" in command("topic list")
    stored = sorted(command("consume orders").split())
    query = [
        *PODMAN,
        "exec",
        backup,
        "headwater",
        "sql",
        "SELECT count(*) FROM orders",
        "--value-format=bytes",
        "--format=csv",
    ]
    kubernetes.run_until(lambda: int(run(*query, "--backup=/backup/all").split()[-1]) == len(stored))


@pytest.mark.parametrize("protocol", ["SSL", "SASL_PLAINTEXT"])
def test_tls_without_passwords_and_passwords_without_tls(
    kubernetes: Kubernetes, network: Network, values: dict[str, Any], tmp_path: Path, protocol: str
) -> None:
    issue_certificate(tmp_path, f"*.headwater-nodes.{DOMAIN}", f"*.{DOMAIN}")
    files = {name: (tmp_path / name).read_text() for name in ("tls.key", "tls.crt", "ca.crt")}
    kubernetes.create("Secret", {"name": "tls"}, stringData=files)
    kubernetes.create("Secret", {"name": "users"}, stringData={"admin": "secret", "headwater-node": f"{PASSWORD}\n"})
    kubernetes.create("ConfigMap", {"name": "notes"}, data={"note": "mounted"})
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    kubernetes.create("PersistentVolumeClaim", {"name": "backup"}, spec=claim)
    values["security"] = {"tlsSecret": "tls"} if protocol == "SSL" else {"usersSecret": "users"}
    values["backup"] = {"enabled": True, "location": "/backup/all", "claim": "backup", "args": ["--interval", "5s"]}
    values["extraVolumes"] = [{"name": "notes", "configMap": {"name": "notes"}}]
    values["extraVolumeMounts"] = [{"name": "notes", "mountPath": "/notes"}]
    kubernetes.install(values)
    assert run(*PODMAN, "exec", "headwater-1", "cat", "/notes/note") == "mounted"

    assert [sorted(nodes) for nodes in replicas()] == [[0, 1, 2]] * 8
    client = {"bootstrap.servers": f"headwater.{DOMAIN}:9092", "security.protocol": protocol}
    if protocol == "SSL":
        client["ssl.ca.location"] = str(tmp_path / "ca.crt")
        scrape = ["--cacert", str(tmp_path / "ca.crt"), f"https://headwater.{DOMAIN}:8082/metrics"]
    else:
        client |= {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": "secret"}
        scrape = ["--user", "admin:secret", f"http://headwater.{DOMAIN}:8082/metrics"]
        assert "headwater-node" not in command("user list")
    with without_a_failed_write(network, client):
        assert "kafka_controller" in run(*network.enter, "curl", "--fail", *scrape)
        assert not succeeds(*network.enter, "curl", "--fail", f"http://headwater.{DOMAIN}:8082/metrics")
        for port in (9092, 9192):
            plaintext = ["headwater", "topic", "list", "-F", "", "-b", f"headwater-0.headwater-nodes.{DOMAIN}:{port}"]
            assert not succeeds(*PODMAN, "exec", "headwater-0", *plaintext)
    (backup,) = (name for name in network.addresses if "backup" in name)
    query = [
        *PODMAN,
        "exec",
        backup,
        "headwater",
        "sql",
        "SELECT * FROM orders",
        "--value-format=bytes",
        "--backup=/backup/all",
    ]
    kubernetes.run_until(lambda: succeeds(*query))


def test_one_node_grows_to_four_and_shrinks_to_three(
    kubernetes: Kubernetes, network: Network, values: dict[str, Any]
) -> None:
    values["external"] = {"enabled": True, "type": "NodePort", "allowInsecure": True}
    kubernetes.install(values | {"replicas": 1})
    first = network.addresses["headwater-0"]
    with without_a_failed_write(network, {"bootstrap.servers": f"headwater.{DOMAIN}:9092"}):
        kubernetes.install(values | {"replicas": 4})
        command("topic add-replicas orders --replication-factor 3")
        command("cluster rebalance")
        assert any(3 in nodes for nodes in replicas())
        command("cluster rebalance --drain 3")
        kubernetes.install(values | {"replicas": 3})
        command("cluster unregister 3")
    assert network.addresses["headwater-0"] == first, "it has not restarted"
    assert [sorted(nodes) for nodes in replicas()] == [[0, 1, 2]] * 8
    port = kubernetes.get("service/headwater-external-2")["spec"]["ports"][0]["nodePort"]
    assert f"EXTERNAL://{network.addresses['headwater-2']}:{port}" in command("config describe --broker 2")
    with pytest.raises(AssertionError, match="cannot shrink"):
        kubernetes.install(values | {"replicas": 1})


def render(settings: str, *options: str) -> dict[str, Any]:
    text = run(PROGRAMS / "helm", "template", CHART, f"--set=image.repository=image,{settings}", *options)
    return {manifest["kind"]: manifest for manifest in yaml.safe_load_all(text)}


def test_the_pod_monitor_selects_the_nodes_of_this_version() -> None:
    run(PROGRAMS / "helm", "lint", "--strict", CHART, "--set=image.repository=image")
    manifests = render("metrics.enabled=true,metrics.loginSecret=a,security.tlsSecret=b,security.usersSecret=c")
    monitor = manifests["PodMonitor"]["spec"]
    nodes = manifests["StatefulSet"]["spec"]
    (container,) = nodes["template"]["spec"]["containers"]
    assert monitor["selector"] == nodes["selector"]
    assert {"name": monitor["podMetricsEndpoints"][0]["port"], "containerPort": 8082} in container["ports"]
    assert container["image"] == f"image:{headwater.__version__}"


@pytest.mark.parametrize(
    ("settings", "keys"),
    [
        ("security.tlsSecret=b", {"scheme", "tlsConfig"}),
        ("security.usersSecret=c,metrics.loginSecret=a", {"basicAuth"}),
    ],
)
def test_the_pod_monitor_follows_the_security(settings: str, keys: set[str]) -> None:
    (endpoint,) = render(f"metrics.enabled=true,{settings}")["PodMonitor"]["spec"]["podMetricsEndpoints"]
    assert endpoint.keys() - {"port", "interval", "relabelings"} == keys


@pytest.mark.parametrize(
    ("settings", "name"),
    [
        ("global.defaultStorageClass=c", "c"),
        ("global.defaultStorageClass=c,global.storageClass=b", "b"),
        ("global.storageClass=b,storage.className=a", "a"),
        ("global.storageClass=-", ""),
    ],
)
def test_the_most_specific_storage_class_applies(settings: str, name: str) -> None:
    (claim,) = render(settings)["StatefulSet"]["spec"]["volumeClaimTemplates"]
    assert claim["spec"]["storageClassName"] == name


@pytest.mark.parametrize("repository", ["team/headwater", "old.example:5000/team/headwater"])
def test_a_parent_chart_shares_its_registry_and_pull_secrets(tmp_path: Path, repository: str) -> None:
    shutil.copytree(CHART, tmp_path / "charts/headwater")
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    image = {"repository": repository, "tag": "1", "pullSecrets": [{"name": "a"}]}
    values = {
        "global": {"imageRegistry": "new.example", "imagePullSecrets": ["a", "b", {"name": "c"}], "ofAnotherChart": 1},
        "headwater": {"image": image, "backup": {"enabled": True, "location": "s3://a"}},
    }
    text = run(PROGRAMS / "helm", "template", tmp_path, "--values=-", stdin=json.dumps(values))
    pods = [one["spec"]["template"]["spec"] for one in yaml.safe_load_all(text) if "template" in one.get("spec", {})]
    assert [pod["imagePullSecrets"] for pod in pods] == [[{"name": name} for name in "abc"]] * 2
    assert [pod["containers"][0]["image"] for pod in pods] == ["new.example/team/headwater:1"] * 2


def test_the_full_name_replaces_that_of_the_release() -> None:
    everything = "metrics.enabled=true,backup.enabled=true,backup.location=s3://a"
    everything += ",external.enabled=true,external.allowInsecure=true,external.type=NodePort"
    manifests = render(f"fullnameOverride=events,{everything}", "--name-template=shop")
    assert manifests["StatefulSet"]["metadata"]["name"] == "events"
    assert f"events-2.events-nodes.{DOMAIN}:9192" in manifests["ConfigMap"]["data"]["server.properties"]
    assert "shop-headwater" not in json.dumps(manifests)


@pytest.mark.parametrize("users", ["User:a;User:b", ["User:a", "User:b"]])
def test_lists_and_large_numbers_keep_their_meaning(users: object) -> None:
    backup = {"enabled": True, "location": "s3://a", "args": ["--throttle", 50_000_000]}
    values = json.dumps({"config": {"super.users": users}, "backup": backup})
    manifests = render("security.tlsSecret=b,security.usersSecret=c", f"--set-json={values}")
    assert ";User:a;User:b\n" in manifests["ConfigMap"]["data"]["server.properties"]
    (container,) = manifests["Deployment"]["spec"]["template"]["spec"]["containers"]
    assert container["args"] == ["s3://a", "--throttle", "50000000"]


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ("replicas=2", "only one voter"),
        ("replicas=null", "missing property 'replicas'"),
        ("security.nodeSubject=CN=a", "needs `security.tlsSecret`"),
        ("security.tlsSecret=a,metrics.loginSecret=b", "need `security.usersSecret`"),
        ("security.usersSecret=a,metrics.enabled=true", "need `metrics.loginSecret`"),
        ("security.tlsSecrets=a", "not allowed"),
        ("external.enabled=true,external.type=NodePort,security.tlsSecret=a", "from outside needs"),
        ("external.enabled=true,external.type=NodePort,security.usersSecret=a", "from outside needs"),
        ("global.storageclass=a", "does not use `global.storageclass`"),
        ("global.imagePullSecrets=a", "want array"),
        ("enabled=false", "only works as the `condition`"),
        (f"fullnameOverride={'a' * 49}", "maxLength"),
        ("extraVolumes[0].name=data", "choose another name"),
        (r"podLabels.app\.kubernetes\.io/name=a", "remove it from `podLabels`"),
        ("external.enabled=true,external.allowInsecure=true", "its own name"),
        ("backup.enabled=true,backup.location=/tmp/a", "below /backup"),
        ("config.listeners=a", "the chart sets"),
        ("topics[0].name=a,topics[0].replicas=4", "more replicas"),
    ],
)
def test_dangerous_and_ineffective_values_are_rejected(settings: str, error: str) -> None:
    with pytest.raises(AssertionError, match=error):
        render(settings)
