"""Installs the Helm chart on a real control plane, and disrupts it under load with the commands of bin/docs/kubernetes.md."""

import argparse
import json
import os
import re
import signal
import ssl
import sys
import tempfile
import time
import tomllib
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import chart_manifest
import container_build
import install
import manual_site
from chart_manifest import CHART, PAGE
from chart_site import PLAINTEXT, Site, documented
from child import Child
from container_runtime import PROXY
from control_plane import ControlPlane
from image import IN_NAMESPACE, Image, enter_namespace, run
from kubelet import CORE, Kubelet, machine_address
from manual_load import TOPIC, check_records
from paths import HARNESS_PYTHONPATH, LOGS, MILLRACE, ROOT
from report_lines import Lines, demand
from s3_server import BUCKET, S3Server

# Without a cluster


def manifest_is_current():
    demand(chart_manifest.current_page() == PAGE.read_text(), "run ci/harness/env python3 ci/harness/deployment/chart_manifest.py")


def version_is_the_brokers():
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    demand(re.findall(r"(?m)^(?:version|appVersion): (.*)", (CHART / "Chart.yaml").read_text()) == [version] * 2, f"not {version}")
    run(install.helm(), "lint", "--strict", CHART, "--set=image.repository=millrace")


def invalid_values_are_rejected(site):
    site.fails("helm template millrace bin/chart", "image.repository")
    site.fails("helm template 1.0 bin/chart --set image.repository=a", "release name")
    for values, cause in {
        "replicaCount=5": "replicaCount",
        "replicas=2": "replicas",
        "podLabels.app=a": "podLabels.app",
        "voters=5": "less than voters",
        "memory=8GB": "memory",
        "storage.disks=5": "exceeds cpus",
        "sasl.secretName=a,monitoring.enabled=true": "monitoring.secretName",
        "sasl.secretName=a": "would issue a new CA",
        "tls.secretName=a": "would issue a new CA",
        "external.type=NodePort": "allowAnonymous",
        "external.type=LoadBalancer,external.allowAnonymous=true": "external.domain",
        "tiering.secretName=a": "tiering.url",
        "monitoring.secretName=a": "sasl.secretName",
        "settings.log.retention.ms=9223372036854775807": "settings",
    }.items():
        site.fails(f"helm template millrace bin/chart --set image.repository=a,{values}", cause)


def other_variants_are_valid(site):
    """Covers what cannot run here."""
    values = "external.type=LoadBalancer,external.domain=kafka.example,external.allowAnonymous=true,tiering.url=gs://a,tiering.instanceCredentials=true"
    manifest = site.run(f"helm template kafka bin/chart --set image.repository=a,{values} --set 'listenAddress=[::]' 2>/dev/null | tee all.yaml")
    site.run("kubectl apply --dry-run=server --validate=strict -f all.yaml")
    demand("\n  replicas: 0\n" in site.run("helm template millrace bin/chart --set image.repository=a,stopped=true"), "pods would run")
    for text in ("--advertise=EXTERNAL://$(POD).kafka.example:9094", "hostname: kafka-2.kafka.example", "app: millrace-kafka"):
        demand(text in manifest, f"the manifest lacks {text}")
    for remedy in ("peerTls.secretName=millrace-peer-identity", "peerTls.allowPlaintext=true"):
        render = f"helm template millrace bin/chart --set image.repository=a,sasl.secretName=a,{remedy}"
        demand(site.run(render) == site.run(render), f"renderings with {remedy} differ")


def no_machine_gets_two_pods(site):
    site.kubelet.held |= {f"millrace-{index}" for index in range(3)}
    (site.home / "plain.yaml").write_text(documented("Without Helm"))
    site.run("kubectl cordon machine2 machine3 machine4 machine5\nkubectl apply --validate=strict -f plain.yaml")

    def is_decided():
        verdicts = [c.get("message", "") for pod in site.pods().values() for c in pod["status"].get("conditions", [])]
        return sum("nodeName" in pod["spec"] for pod in site.pods().values()) == 2 and any("anti-affinity" in text for text in verdicts)

    site.wait_for("two placed pods and a pending one", is_decided)
    site.run("kubectl uncordon -l kubernetes.io/hostname")
    site.reset()


# One cluster, in this order


def installs_with_a_late_pod(site, disk):
    site.kubelet.disks["data-millrace-0"] = disk.dir
    site.kubelet.held.add("millrace-2")
    installing = site.in_background(site.install())
    site.wait_for("two running pods", lambda: len(site.kubelet.running()) == 2)
    demand(not site.ready(), "a pod is ready before the cluster exists")
    site.kubelet.held.clear()
    installing.result()
    machines = {pod["spec"]["nodeName"] for pod in site.pods().values()}
    demand(len({int(machine[-1]) % 3 for machine in machines}) == 3, f"the pods share a zone: {machines}")
    site.millrace("topic", "create", TOPIC, "--partitions=10")
    configs = site.millrace("cluster", "config", "get", "min.insync.replicas")
    demand(re.search(r"min\.insync\.replicas\s+2\b", configs), configs)


def upgrades(site):
    (site.home / "values.yaml").write_text("\ufeffsettings:\r\n  log.retention.ms: 6048000000\r\n  broker.rack: a$$(POD)\r\n")
    before = {pod["metadata"]["uid"] for pod in site.pods().values()}
    with site.load():
        site.run(site.upgrade("-f values.yaml"))
        site.settle(3)
    demand(not before & {pod["metadata"]["uid"] for pod in site.pods().values()}, "a pod was not replaced")
    configs = site.millrace("cluster", "config", "get", "--node=1")
    demand("6048000000" in configs and "a$$(POD)" in configs, configs)


def rolls_back_a_bad_upgrade(site):
    site.may_fail.add("millrace-2")
    with site.load():
        site.run("helm upgrade millrace bin/chart --reset-then-reuse-values --set settings.num.partitions=many")
        site.wait_for("the broker to reject its settings", lambda: ("millrace-2", 1) in site.kubelet.exits)
        site.keeps_writing()
        site.run("helm rollback millrace\nkubectl rollout status statefulset/millrace")
        site.settle(3)
    site.kubelet.exits.clear()
    site.may_fail.clear()


def upgrade_waits(site, sickness):
    with site.load():
        with sickness():
            upgrading = site.in_background(site.upgrade(f"--set-string podAnnotations.run={len(site.acknowledged)}"))
            site.waits_for_permit("millrace-2")
        upgrading.result()
        site.settle(3)


def sigint_ends_the_wait(site):
    demand("kill -INT 1" in documented("Rollouts and drains"), "the manual names another signal")
    with site.down("millrace-0"):
        site.run("kubectl delete pod millrace-2 --wait=false")
        waiting = site.kubelet.running()["millrace-2"]
        site.wait_for("the wait", lambda: "for the permit to stop" in waiting.child.output())
        # The broker takes signals in quick succession for one.
        time.sleep(1)
        waiting.send(signal.SIGINT)
        site.wait_for("the pod to stop", lambda: not waiting.child.alive())
    site.settle(3)


def restarts_when_every_pod_is_deleted(site):
    with site.load():
        site.run("kubectl delete pods -l app=millrace")
        site.settle(3)
    outputs = (LOGS / f"chart-pod-millrace-{ordinal}.log" for ordinal in range(3))
    demand(not any("every other node is offline" in log.read_text() for log in outputs), "a pod stopped without a permit")


def drains(site):
    with site.load():
        old = site.pods()["millrace-2"]["spec"]["nodeName"]
        site.run(site.drain("millrace-2"))
        site.settle(3)
        demand(site.pods()["millrace-2"]["spec"]["nodeName"] != old, "the pod has not moved")


def drain_waits(site, sickness):
    with site.load():
        with sickness():
            site.eviction_is_rejected("millrace-2")
        site.run(site.drain("millrace-2"))
        site.settle(3)


def replicas_by_node(site):
    partitions = json.loads(site.millrace("topic", "describe", TOPIC, "--json"))["partition_details"]
    return {node for partition in partitions for node in partition["replicas"]}


def scales_up(site):
    before = {pod["metadata"]["uid"] for pod in site.pods().values()}
    with site.load():
        site.run(site.scale(5))
        site.wait_for("replicas on the new nodes", lambda: len(replicas_by_node(site)) == 5)
        site.settle(5)
    demand(before < {pod["metadata"]["uid"] for pod in site.pods().values()}, "scaling restarted a pod")


def scales_down(site):
    with site.load():
        site.run(site.scale(3))
        site.settle(3)


def scaling_up_needs_new_claims(site):
    site.fails(site.scale(5), "data-millrace-3 is left from scaling down")


def scales_up_beside_a_sick_pod(site, sickness):
    site.run("kubectl delete persistentvolumeclaims data-millrace-3 data-millrace-4")
    old = replicas_by_node(site)
    with site.load():
        with sickness():
            site.run(site.scale(5))
            site.wait_for("the new pods", lambda: len(site.ready()) == 4)
            site.keeps_writing()
        # A full node sheds its replicas meanwhile.
        site.wait_for("replicas on the new nodes", lambda: len(replicas_by_node(site) - old) == 2)
        site.settle(5)


def scaling_down_can_be_taken_back(site):
    with site.load():
        with site.down("millrace-0"):
            site.fails(site.scale(3).replace("24h", "1s"), "millrace-scale-down")
            site.wait_for("a removal", lambda: "being removed" in site.millrace("cluster", "moves"))
            site.run(site.scale(5))
            demand("being removed" not in site.millrace("cluster", "moves"), "a removal goes on")
            # A removal that needed nothing from the offline node may have completed.
            members = site.attempt("cluster", "status").stdout
            for pod in (name for name in ("millrace-3", "millrace-4") if name not in members):
                site.run(f"kubectl delete persistentvolumeclaim data-{pod} --wait=false\nkubectl delete pod {pod}")
        site.settle(5)


def scaling_down_waits(site, sickness):
    with site.load():
        with sickness():
            scaling = site.in_background(site.scale(3))
            site.wait_for("a removal", lambda: scaling.done() or "being removed" in site.attempt("cluster", "status").stdout)
            site.keeps_writing()
            demand(not scaling.done() and len(site.pods()) == 5, "the upgrade did not wait")
        scaling.result()
        site.settle(3)


def check_two_disks(site):
    for name, pod in site.kubelet.running().items():
        demand("data in /var/lib/millrace/data, /var/lib/millrace2/data" in pod.child.output(), f"{name} lacks its second disk")


def storage_changes_name_the_remedy(site):
    site.fails(site.upgrade("--set storage.size=1Ti"), "--cascade=orphan")
    with site.load():
        site.run(documented("Scaling", 1).replace("disks=2", "disks=2,cpus=2,memory=768Mi"))
        site.settle(3)
    check_two_disks(site)
    site.fails(site.upgrade("--set storage.disks=1"), "would lose the replicas")


def reinstalls_with_its_data(site):
    site.kubelet.exits.clear()
    values = site.run("helm get values millrace --output=json")
    (site.home / "values.json").write_text(values)
    site.run("helm uninstall millrace")
    site.wait_for("the pods to stop", lambda: not site.pods())
    demand([code for _, code in site.kubelet.exits] == [0] * 3, f"not three clean stops: {site.kubelet.exits}")
    site.fails(site.install("-f values.json"), "data-millrace-3 belongs to a pod beyond replicas")
    site.run("kubectl delete persistentvolumeclaims data-millrace-3 data-millrace-4")
    site.fails(site.install("-f values.json --set storage.disks=1"), "would lose the replicas")
    site.run(site.install("-f values.json"))
    check_records(PLAINTEXT, site.acknowledged)


def create_certificate(site):
    names = ["DNS:millrace.default.svc", "DNS:*.millrace.default.svc", "DNS:millrace-http.default.svc"]
    names += [f"IP:{machine_address(f'machine{index}')}" for index in range(6)]
    site.run(f"""
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -addext keyUsage=critical,keyCertSign -keyout ca.key -out ca.pem
        openssl req -newkey rsa:2048 -nodes -subj /CN=millrace -keyout server.key |
          openssl x509 -req -CA ca.pem -CAkey ca.key -out server.pem -extfile <(echo 'subjectAltName={",".join(names)}')""")


def secure_settings(site):
    return {
        "bootstrap.servers": "millrace.default.svc:9093",
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(site.home / "ca.pem"),
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "admin",
        "sasl.password": site.kubelet.secret("millrace-admin")["password"].decode(),
    }


def secures_a_running_cluster(site):
    create_certificate(site)
    site.run(documented("TLS and SASL", 0))
    site.fails(documented("TLS and SASL", 1).replace("keepPlaintext=true", "keepPlaintext=false"), "disconnects clients")
    site.fails(site.upgrade("--set peerTls.secretName=millrace-peer"), "has no certificate")
    site.run("MILLRACE_NEW_PASSWORD=secret millrace user add viewer -b millrace.default.svc:9092")
    with site.load():
        site.run(documented("TLS and SASL", 1))
        identity = site.kubelet.secret("millrace-peer-identity")
        outputs = [pod.child.output for pod in site.kubelet.running().values()]
        site.wait_for("certificates to be required", lambda: all("without one are now rejected" in output() for output in outputs))
        # This revision is from before the certificate.
        site.run("helm rollback millrace\nkubectl rollout status statefulset/millrace")
        site.settle(3)
        site.run(documented("TLS and SASL", 1))
    with site.load(secure_settings(site)):
        site.run(documented("TLS and SASL", 2))
        site.settle(3)
    demand(site.kubelet.secret("millrace-peer-identity") == identity, "the upgrade replaced the certificate of the nodes")
    site.wait_for("anonymous clients to lose their ACLs", lambda: "ANONYMOUS" not in site.millrace("acl", "list"))
    site.fails(site.upgrade("--set sasl.secretName="), "from SASL_SSL to SSL")
    demand(not any(":9092" in word for word in site.kubelet.running()["millrace-0"].child.command), "port 9092 is still open")


def another_authority_is_rejected(site):
    site.run("millrace cluster authority other --nodes millrace\nkubectl create secret generic other --from-file=identity.pem=other/millrace.pem")
    for name in ("other", "absent"):
        site.fails(site.upgrade(f"--set peerTls.secretName={name},peerTls.allowPlaintext=true"), "is missing or has other CAs")
    (site.home / "identity.pem").write_bytes(site.kubelet.secret("millrace-peer-identity")["identity.pem"])
    site.run("kubectl create secret generic copy --from-file=identity.pem")
    preview = "helm upgrade millrace bin/chart --reset-then-reuse-values --dry-run=server"
    for values in ("peerTls.secretName=copy", "peerTls.allowPlaintext=true", "peerTls.secretName=other,stopped=true"):
        site.run(f"{preview} --set {values}")
    site.run("kubectl delete secret millrace-peer-identity")
    site.fails(preview, "which is gone")
    site.run("kubectl create secret generic millrace-peer-identity --from-file=identity.pem")
    site.run("helm upgrade millrace bin/chart --reset-then-reuse-values")
    site.settle(3)


# A new cluster


def define_monitoring_resources(site):
    for kind in ("PodMonitor", "PrometheusRule"):
        plural, group = f"{kind.lower()}s", "monitoring.coreos.com"
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
        site.plane.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {"metadata": {"name": f"{plural}.{group}"}, "spec": spec})
    site.run("kubectl wait --for=condition=Established customresourcedefinitions --all --timeout=5m")


def forward(cleanup, source, target):
    proxy = Child("proxy", [sys.executable, "-c", PROXY, *source, *target], LOGS / "chart-proxy.log", {"PYTHONPATH": HARNESS_PYTHONPATH})
    cleanup.callback(proxy.start().end)
    manual_site.wait_for("the proxy", lambda: proxy.demand_alive() or "published" in proxy.output())


def publish_node_ports(site, cleanup):
    """Stands in for kube-proxy, and returns the addresses."""
    addresses = []
    for service in site.plane.items(f"{CORE}/services"):
        if service["spec"]["type"] == "NodePort":
            (port,), pod = service["spec"]["ports"], site.pods()[service["spec"]["selector"]["statefulset.kubernetes.io/pod-name"]]
            source = (machine_address(pod["spec"]["nodeName"]), port["nodePort"])
            forward(cleanup, source, (pod["status"]["podIP"], port["targetPort"]))
            addresses.append(f"{source[0]}:{source[1]}")
    return addresses


def get(site, url):
    settings = secure_settings(site)
    passwords = urllib.request.HTTPPasswordMgrWithPriorAuth()
    passwords.add_password(None, url, settings["sasl.username"], settings["sasl.password"], is_authenticated=True)
    tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=site.home / "ca.pem"))
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls, urllib.request.HTTPBasicAuthHandler(passwords))
    with opener.open(url, timeout=manual_site.TIMEOUT_SECONDS) as response:
        return response.read().decode()


def installs_with_everything(site):
    site.reset()
    define_monitoring_resources(site)
    if not (site.home / "ca.pem").exists():
        create_certificate(site)
        site.run(documented("TLS and SASL", 0))
    with ExitStack() as cleanup:
        (site.home / "s3").mkdir()
        store = S3Server(site.home / "s3")
        cleanup.callback(store.kill)
        store.start()
        forward(cleanup, (machine_address("machine0"), 9000), ("127.0.0.1", store.ports["s3.port"]))
        site.run("millrace cluster authority certs --nodes millrace\nkubectl create secret generic millrace-peer --from-file=identity.pem=certs/millrace.pem")
        site.run("kubectl create secret generic bucket --from-file=s3/credentials")
        values = {
            "replicas": 4,
            "cpus": 2,
            "memory": "768Mi",
            "storage": {"disks": 2},
            "racks": {"enabled": True},
            "tls": {"secretName": "millrace-tls"},
            "sasl": {"secretName": "millrace-admin"},
            "peerTls": {"secretName": "millrace-peer"},
            "external": {"type": "NodePort"},
            "tiering": {"url": f"s3://{BUCKET}/chart", "endpoint": f"http://{machine_address('machine0')}:9000", "secretName": "bucket"},
            "schemaRegistry": {"enabled": True},
            "http": {"enabled": True},
            "monitoring": {"enabled": True, "secretName": "millrace-admin"},
            "extraArgs": ["--dev", "--tier-interval=1s"],
        }
        (site.home / "values.json").write_text(json.dumps(values))
        site.run(site.install("-f values.json"))
        site.settle(4)
        site.run("kubectl delete secret millrace-peer-identity --ignore-not-found")
        site.fails(site.upgrade("--set peerTls.secretName="), "is missing or has other CAs")
        site.fails(site.upgrade("--set peerTls.secretName=,peerTls.allowPlaintext=true"), "new pods without a certificate")
        racks = sorted(broker["rack"] for broker in json.loads(site.millrace("cluster", "describe", "--json"))["brokers"])
        demand(set(racks) == set("abc"), f"the racks are {racks}")
        site.millrace("topic", "create", TOPIC, "--partitions=8", "--config=remote.storage.enable=true")
        with site.load(secure_settings(site) | {"bootstrap.servers": publish_node_ports(site, cleanup)[0]}):
            site.keeps_writing()
            site.wait_for("an upload", lambda: len(store.objects("chart")) > 3)
            check_two_disks(site)
            demand(get(site, "https://millrace-http.default.svc:8081/subjects") == "[]", "the registry does not respond")
            check_monitoring(site)
            site.run(site.scale(3))
            site.settle(3)
    site.reset()


def check_monitoring(site):
    resources = "/apis/monitoring.coreos.com/v1/namespaces/default"
    (monitor,), (rules,) = site.plane.items(f"{resources}/podmonitors"), site.plane.items(f"{resources}/prometheusrules")
    (endpoint,) = monitor["spec"]["podMetricsEndpoints"]
    pod = site.pods()["millrace-0"]
    demand(monitor["spec"]["selector"]["matchLabels"].items() <= pod["metadata"]["labels"].items(), "the monitor selects no pod")
    (port,) = [port["containerPort"] for port in pod["spec"]["containers"][0]["ports"] if port["name"] == endpoint["port"]]
    demand("millrace_shard_up" in get(site, f"{endpoint['scheme']}://{endpoint['tlsConfig']['serverName']}:{port}/metrics"), "no metrics")
    (site.home / "rules.json").write_text(json.dumps(rules["spec"]))
    count = (CHART / "prometheus-alerts.yml").read_text().count("- alert:")
    demand(f" {count} rules found" in run(install.prometheus("promtool"), "check", "rules", site.home / "rules.json"), "alerts are missing")


def run_cases(lines, site, disk, only):
    down, full = partial(site.down, "millrace-0"), partial(site.full, "millrace-0", disk)
    sequence = {"installs_with_a_late_pod": partial(installs_with_a_late_pod, disk=disk), "upgrades": upgrades}
    sequence |= {case.__name__: case for case in (rolls_back_a_bad_upgrade, sigint_ends_the_wait, restarts_when_every_pod_is_deleted, drains)}
    for name, sickness in (("down", down), ("full", full)):
        sequence[f"upgrade_waits_while_a_pod_is_{name}"] = partial(upgrade_waits, sickness=sickness)
        sequence[f"drain_waits_while_a_pod_is_{name}"] = partial(drain_waits, sickness=sickness)
    sequence |= {case.__name__: case for case in (scales_up, scales_down, scaling_up_needs_new_claims)}
    for name, sickness in (("down", down), ("full", full)):
        sequence[f"scales_up_while_a_pod_is_{name}"] = partial(scales_up_beside_a_sick_pod, sickness=sickness)
        if sickness is down:
            sequence[scaling_down_can_be_taken_back.__name__] = scaling_down_can_be_taken_back
        sequence[f"scaling_down_waits_while_a_pod_is_{name}"] = partial(scaling_down_waits, sickness=sickness)
    sequence |= {case.__name__: case for case in (storage_changes_name_the_remedy, reinstalls_with_its_data)}
    sequence |= {case.__name__: case for case in (secures_a_running_cluster, another_authority_is_rejected)}
    for case in (invalid_values_are_rejected, other_variants_are_valid, no_machine_gets_two_pods):
        if re.search(only, case.__name__):
            lines.case(case.__name__, partial(case, site))
    for name, case in sequence.items():
        # Each case starts from the cluster that the one before leaves.
        if re.search(only, name) and not lines.case(name, partial(case, site)):
            break
    if re.search(only, installs_with_everything.__name__):
        lines.case(installs_with_everything.__name__, partial(installs_with_everything, site))


def main():
    if IN_NAMESPACE not in sys.argv:
        # The namespace has no route to the registries.
        install.chart_tools()
        container_build.base_archive()
        run("cargo", "fetch", "--locked", "--manifest-path", ROOT / "Cargo.toml")
    enter_namespace("--net")
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", default="millrace", choices=["millrace"])
    parser.add_argument("--binary", type=Path, default=MILLRACE)
    parser.add_argument("--only", default="", help="a regular expression for the names of the cases to run")
    arguments = parser.parse_args()
    lines = Lines()
    for case in (manifest_is_current, version_is_the_brokers):
        lines.case(case.__name__, case)
    for log in LOGS.glob("chart-*.log"):
        log.unlink()
    with ExitStack() as cleanup:
        pool = cleanup.enter_context(ThreadPoolExecutor())
        scratch = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="millrace-chart-")))
        image, home = container_build.ContainerImage(scratch / "root"), scratch / "home"
        container_build.build(image, scratch, arguments.binary.resolve())
        (home / "bin").mkdir(parents=True)
        (home / "bin/chart").symlink_to(CHART)
        (home / "bin/millrace").symlink_to(arguments.binary.resolve())
        disk = Image("chart", 1000)
        cleanup.callback(disk.remove)
        plane = ControlPlane(scratch / "kubernetes")
        plane.env["PATH"] = f"{home}/bin:{plane.env['PATH']}"
        kubelet = Kubelet(plane, image, scratch / "kubelet")
        cleanup.callback(plane.stop)
        plane.start()
        kubelet.start()
        cleanup.callback(kubelet.stop)
        site = Site(plane, kubelet, home, pool)
        site.run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
        run_cases(lines, site, disk, arguments.only)
    return lines.finish()


if __name__ == "__main__":
    os.umask(0o022)
    sys.exit(main())
