"""Stands in for the kubelets, the volume provisioner and the DNS of a Kubernetes cluster, for the namespace `default`.

Each pod gets a new address, and the address of a deleted pod is unreachable. Names come from the real EndpointSlices.
"""

import base64
import http.client
import os
import signal
import threading
import time
from collections import deque
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import hosts
from container_build import ContainerImage
from control_plane import ControlPlane, Resource
from image import run
from pod_sandbox import Sandbox, expand

ADDRESSES = 12
CORE = "/api/v1/namespaces/default"
HOSTS_FILE_BYTES = 4096
INTERVAL_SECONDS = 0.5
ZONES = "abcabc"


def machine_address(machine: str) -> str:
    return str(hosts.address(200 + int(machine.removeprefix("machine"))))


@dataclass
class Pod:
    host: int
    sandbox: Sandbox
    status: tuple[str, bool] | None = None
    kill_at: float | None = None


class Kubelet:
    def __init__(self, plane: ControlPlane, image: ContainerImage, directory: Path) -> None:
        self.plane, self.image, self.directory = plane, image, directory
        self.network, self.free_hosts = hosts.Hosts(ADDRESSES), deque(range(1, ADDRESSES + 1))
        self.pods: dict[str, Pod] = {}
        # The names of pods whose containers do not start.
        self.held: set[str] = set()
        # File systems for claims, by name, in place of a directory.
        self.disks: dict[str, Path] = {}
        # The names and exit codes of containers that have ended, other than through `crash`.
        self.exits: list[tuple[str, int]] = []
        self.lock, self.is_done, self.thread = threading.Lock(), threading.Event(), threading.Thread(target=self.run)
        self.error: Exception | None = None
        directory.mkdir()
        self.hosts_file = directory / "hosts"
        self.hosts_file.write_text("127.0.0.1 localhost\n")
        image.path("/etc/hosts").touch()
        image.path("/etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
        for name in ("hosts", "resolv.conf"):
            run("mount", "--bind", self.hosts_file if name == "hosts" else image.path(f"/etc/{name}"), f"/etc/{name}")

    def start(self) -> None:
        size = {"cpu": "32", "memory": "128Gi", "pods": "110"}
        for index, zone in enumerate(ZONES):
            name = f"machine{index}"
            run("ip", "addr", "add", f"{machine_address(name)}/24", "dev", "bridge")
            labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
            node = {"metadata": {"name": name, "labels": labels}, "status": {"capacity": size, "allocatable": size}}
            self.plane.request("POST", "/api/v1/nodes", node)
        self.thread.start()

    def stop(self) -> None:
        self.is_done.set()
        self.thread.join()

    def run(self) -> None:
        try:
            while not self.is_done.wait(INTERVAL_SECONDS):
                with self.lock:
                    self.provision()
                    for pod in self.plane.items(f"{CORE}/pods"):
                        if "nodeName" in pod["spec"]:
                            self.sync(pod)
                    self.publish_names()
        except Exception as error:
            self.error = error
        finally:
            # bubblewrap dies with the thread that started it, and may leave its container running.
            for running in self.pods.values():
                running.sandbox.send(signal.SIGKILL)

    def demand_alive(self) -> None:
        self.plane.demand_alive()
        if self.error:
            raise self.error

    def running(self) -> dict[str, Sandbox]:
        return {pod.sandbox.name: pod.sandbox for pod in list(self.pods.values()) if pod.sandbox.child.alive()}

    def crash(self, name: str) -> None:
        """Kills a container, which stays down until its name is taken out of `held`."""
        with self.lock:
            self.held.add(name)
            sandbox = self.running()[name]
            sandbox.send(signal.SIGKILL)
            sandbox.child.process = None

    def provision(self) -> None:
        for claim in self.plane.items(f"{CORE}/persistentvolumeclaims"):
            if "volumeName" not in claim["spec"]:
                meta, size = claim["metadata"], claim["spec"]["resources"]["requests"]
                owner = {key: meta[key] for key in ("name", "namespace", "uid")}
                spec = {"capacity": size, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}, "claimRef": owner}
                self.plane.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": meta["uid"]}, "spec": spec})

    def publish_names(self) -> None:
        text = "127.0.0.1 localhost\n"
        for part in self.plane.items("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"):
            service = f"{part['metadata']['labels']['kubernetes.io/service-name']}.default.svc"
            for endpoint in part["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    (address,) = endpoint["addresses"]
                    text += f"{address} {endpoint['hostname']}.{service}\n" if "hostname" in endpoint else ""
                    text += f"{address} {service}\n"
        # One write of a constant size, so that no reader finds the file empty.
        with self.hosts_file.open("r+b", buffering=0) as file:
            file.write(text.ljust(HOSTS_FILE_BYTES, "\n").encode())

    def secret(self, name: str) -> dict[str, bytes]:
        found = self.plane.request("GET", f"{CORE}/secrets/{name}")
        if not found:
            raise ValueError(f"the Secret {name} does not exist")
        return {key: base64.b64decode(value) for key, value in found["data"].items()}

    def environment(self, pod: Resource) -> dict[str, str]:
        meta = pod["metadata"]
        fields = {"metadata.name": meta["name"], "metadata.namespace": "default", "status.hostIP": machine_address(pod["spec"]["nodeName"])}
        fields |= {f"metadata.labels['{name}']": value for name, value in meta["labels"].items()}
        env: dict[str, str] = {}
        for variable in pod["spec"]["containers"][0].get("env", []):
            match variable.get("valueFrom"):
                case None:
                    env[variable["name"]] = expand(variable.get("value", ""), env)
                case {"fieldRef": {"fieldPath": path}}:
                    env[variable["name"]] = fields.get(path, "")
                case {"secretKeyRef": {"name": name, "key": key}}:
                    env[variable["name"]] = self.secret(name)[key].decode()
                case other:
                    raise ValueError(f"unsupported variable: {other}")
        return env

    def volume(self, volume: Resource, own: Path, group: int) -> Path:
        match volume:
            case {"persistentVolumeClaim": {"claimName": name}}:
                (claim,) = self.plane.items(f"{CORE}/persistentvolumeclaims?fieldSelector=metadata.name={name}")
                place = self.disks.get(name, self.directory / claim["metadata"]["uid"])
                # As on a new ext4 volume.
                (place / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
                os.chown(place, 0, group)
                place.chmod(0o2775)
                return place
            case {"secret": source}:
                place = own / str(volume["name"])
                place.mkdir()
                if source.get("optional") and not self.plane.request("GET", f"{CORE}/secrets/{source['secretName']}"):
                    return place
                data = self.secret(source["secretName"])
                for item in source.get("items", [{"key": key, "path": key} for key in data]):
                    file = place / item["path"]
                    file.write_bytes(data[item["key"]])
                    os.chown(file, 0, group)
                    file.chmod(source["defaultMode"])
                return place
        raise ValueError(f"unsupported volume: {volume}")

    def create(self, pod: Resource) -> Pod:
        spec, own = pod["spec"], self.directory / pod["metadata"]["uid"]
        (own / "cgroup").mkdir(parents=True)
        volumes = {volume["name"]: self.volume(volume, own, spec["securityContext"]["fsGroup"]) for volume in spec.get("volumes", [])}
        mounts = {mount["mountPath"]: volumes[mount["name"]] for mount in spec["containers"][0].get("volumeMounts", [])}
        mounts |= {"/etc/hosts": self.hosts_file, "/sys/fs/cgroup": own / "cgroup"}
        host = self.free_hosts.popleft()
        run("ip", "link", "set", f"to{host}", "up")
        return Pod(host, Sandbox(pod, self.image, self.network.command(host), self.environment(pod), mounts))

    def sync(self, resource: Resource) -> None:
        meta = resource["metadata"]
        pod = self.pods.get(meta["uid"])
        if pod and (code := pod.sandbox.exit_code()) is not None:
            self.exits.append((meta["name"], code))
            pod.sandbox.child.process = None
            if resource["spec"]["restartPolicy"] == "Never":
                self.report(resource, pod, "Failed" if code else "Succeeded", False)
                self.release(meta["uid"])
                return
        if "deletionTimestamp" in meta:
            self.terminate(resource, pod)
            return
        if resource["status"]["phase"] in ("Failed", "Succeeded"):
            return
        if not pod:
            pod = self.pods[meta["uid"]] = self.create(resource)
        if not pod.sandbox.child.process and meta["name"] not in self.held:
            pod.sandbox.child.start()
        probe = resource["spec"]["containers"][0].get("readinessProbe")
        self.report(resource, pod, "Running", pod.sandbox.child.alive() and (not probe or self.probe(pod, probe)))

    def terminate(self, resource: Resource, pod: Pod | None) -> None:
        meta = resource["metadata"]
        if pod and pod.sandbox.child.process:
            if pod.kill_at is None:
                pod.kill_at = time.monotonic() + meta["deletionGracePeriodSeconds"]
                pod.sandbox.send(signal.SIGTERM)
            elif time.monotonic() > pod.kill_at:
                pod.sandbox.send(signal.SIGKILL)
            return
        if pod:
            self.release(meta["uid"])
        self.plane.request("DELETE", f"{CORE}/pods/{meta['name']}", {"gracePeriodSeconds": 0, "preconditions": {"uid": meta["uid"]}})

    def release(self, uid: str) -> None:
        host = self.pods.pop(uid).host
        run("ip", "link", "set", f"to{host}", "down")
        self.free_hosts.append(host)

    def probe(self, pod: Pod, probe: Resource) -> bool:
        with closing(http.client.HTTPConnection(hosts.address(pod.host), probe["httpGet"]["port"], probe["timeoutSeconds"])) as connection:
            try:
                connection.request("GET", probe["httpGet"]["path"])
                return connection.getresponse().status == 200
            except OSError, http.client.HTTPException:
                return False

    def report(self, resource: Resource, pod: Pod, phase: str, is_ready: bool) -> None:
        if pod.status != (phase, is_ready):
            pod.status, address = (phase, is_ready), hosts.address(pod.host)
            condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
            status = {"phase": phase, "podIP": address, "podIPs": [{"ip": address}], "conditions": [condition]}
            self.plane.request("PATCH", f"{CORE}/pods/{resource['metadata']['name']}/status", {"status": status})
