"""Brings in what the client suites need, each into its own folder under target/, once per version.

It knows package managers and no test. A stamp beside each folder holds the hash of what asked for it.
"""

import contextlib
import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import shell
from paths import CLIENTS, INSTALLED, LINT, LOGS, ROOT, TARGET, harness_file

IN_CI = os.environ.get("CI") == "true"
MAVEN_REPOSITORY = INSTALLED / "m2"
REFERENCE_LIBS = INSTALLED / "reference" / "libs"
TOOLS_LIBS = INSTALLED / "reference-tools" / "libs"
JAVA_LIBS = INSTALLED / "java" / "libs"
JAVA_CLASSES = INSTALLED / "java" / "classes"
STREAMS_LIBS = INSTALLED / "streams" / "libs"
STREAMS_CLASSES = INSTALLED / "streams" / "classes"
CONNECT_LIBS = INSTALLED / "connect" / "libs"
MIRROR_MAKER_LIBS = INSTALLED / "mirror-maker" / "libs"
KAFKA_TESTS = ROOT / "ci" / "peers" / "kafka"
KAFKA_TESTS_LIBS = INSTALLED / "kafka-tests" / "libs"
KAFKA_TESTS_CLASSES = INSTALLED / "kafka-tests" / "classes"
ASKER_CLASSES = INSTALLED / "answers" / "classes"
NODE = INSTALLED / "node"
GO_CLIENT = INSTALLED / "go"
SERIALIZERS = INSTALLED / "serializers"
BROWSER_DRIVER = INSTALLED / "playwright"
VENV = INSTALLED / "venv"
LINTERS = TARGET / "linters"
VOLATILE_DISK = TARGET / "volatile-disk"
CONDA_VERSIONS = {
    "actionlint": "1.7.12",
    "cargo-deny": "0.19.0",
    "docker-compose": "5.5.1",
    "etcd": "3.4.16",
    "kubernetes-client": "1.34.3",
    "kubernetes-helm": "4.2.0",
    "kubernetes-server": "1.34.3",
    "seaweedfs": "4.18",
    "shellcheck": "0.11.0",
}

DEBIAN_PACKAGES = {
    "java": ["openjdk-25-jdk-headless"],
    "javac": ["openjdk-25-jdk-headless"],
    "mvn": ["maven"],
    "node": ["nodejs", "npm"],
    "npm": ["npm"],
    "chromium": ["chromium", "fonts-liberation"],
    "bwrap": ["bubblewrap"],
    "mmdebstrap": ["mmdebstrap"],
    "curl": ["curl"],
    "git": ["git"],
    "make": ["make"],
    "gcc": ["gcc", "g++", "libc6-dev"],
    "g++": ["g++"],
    "go": ["golang-go"],
    "ip": ["iproute2"],
    "tc": ["iproute2"],
    "nft": ["nftables"],
    "kadmin.local": ["krb5-admin-server"],
    "kcat": ["kcat", "libsasl2-modules-gssapi-mit"],
    "kinit": ["krb5-user"],
    "krb5kdc": ["krb5-kdc"],
    "losetup": ["mount"],
    "man": ["man-db"],
    "mount": ["mount"],
    "objdump": ["binutils"],
    "openssl": ["openssl"],
    "pkg-config": ["pkg-config"],
    "prlimit": ["util-linux"],
    "shellcheck": ["shellcheck"],
    "strip": ["binutils"],
    "umount": ["mount"],
    "mkfs.ext4": ["e2fsprogs"],
    "e2fsck": ["e2fsprogs"],
    "mkfs.xfs": ["xfsprogs"],
    "mkfs.btrfs": ["btrfs-progs"],
    "btrfs": ["btrfs-progs"],
    "filefrag": ["e2fsprogs"],
    "unshare": ["util-linux"],
    "valgrind": ["valgrind"],
    "setpriv": ["util-linux"],
}


@contextlib.contextmanager
def locked(path: Path) -> Iterator[None]:
    """Excludes the other lanes, which may want the same directory or package manager."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{path}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


class Missing(Exception):
    """A tool that is not on this machine: the tests that need it are skipped, or fail in CI."""


def log(name):
    return LOGS / f"install-{name}.log"


def need(*tools):
    """Demands programs; as root in CI it installs them."""
    absent = [tool for tool in tools if shutil.which(tool) is None]
    if absent and IN_CI and os.geteuid() == 0:
        apt_install(sorted({package for tool in absent for package in DEBIAN_PACKAGES[tool]}))
        absent = [tool for tool in tools if shutil.which(tool) is None]
    if absent:
        raise Missing(f"needs {', '.join(absent)}, not installed here")


def need_root(purpose: str) -> None:
    if os.geteuid() != 0:
        raise Missing(f"needs root, for {purpose}")


def need_library(name: str, package: str) -> list[str]:
    """Like `need`, for the C library that pkg-config calls `name`. Returns the compiler flags for it."""
    need("pkg-config")
    query = ["pkg-config", "--cflags", "--libs", name]
    found = subprocess.run(query, capture_output=True, text=True, check=False)
    if found.returncode != 0 and IN_CI and os.geteuid() == 0:
        apt_install([package])
        found = subprocess.run(query, capture_output=True, text=True, check=False)
    if found.returncode != 0:
        raise Missing(f"needs {package}, not installed here")
    return found.stdout.split()


def apt_install(packages):
    environment = {"DEBIAN_FRONTEND": "noninteractive"}
    with locked(TARGET / "apt"):
        shell.must_run(["apt-get", "update", "-q"], log("apt"), 300, env=environment)
        shell.must_run(["apt-get", "install", "-y", "-q", *packages], log("apt"), 600, env=environment)


def _once(folder, sources, make):
    """Makes `folder` unless it was made from the same sources before."""
    with locked(folder):
        _make_once(folder, sources, make)


def _make_once(folder, sources, make):
    digest = hashlib.sha256(b"\0".join(source.read_bytes() for source in sources)).hexdigest()
    stamp = folder.parent / f"{folder.name}.stamp"
    if folder.exists() and stamp.exists() and stamp.read_text() == digest:
        return
    shutil.rmtree(folder, ignore_errors=True)
    folder.parent.mkdir(parents=True, exist_ok=True)
    make()
    stamp.write_text(digest)


def python():
    _venv(VENV, CLIENTS / "python" / "requirements.txt")


def _venv(venv: Path, requirements: Path) -> None:
    def make():
        if shell.run([sys.executable, "-m", "venv", venv], log("venv"), 120) != 0 and os.geteuid() == 0:
            # Debian splits venv from Python.
            apt_install(["python3-venv"])
            shell.must_run([sys.executable, "-m", "venv", venv], log("venv"), 120)
        pip = [venv / "bin" / "python", "-m", "pip", "install", "--disable-pip-version-check", "-q"]
        shell.must_run([*pip, "-r", requirements], log("venv"), 600)

    _once(venv, [requirements], make)


def node():
    _npm(NODE, CLIENTS / "node" / "package.json")


def _npm(directory: Path, package: Path) -> None:
    need("node", "npm")

    def make():
        directory.mkdir(parents=True)
        shutil.copy(package, directory)
        # The date pins the indirect dependencies, some of which have daily releases. Advance it along with a package.json.
        options = ["--no-audit", "--no-fund", "--no-package-lock", "--ignore-scripts", "--before=2027-01-07"]
        shell.must_run(["npm", "install", *options], log("node"), 300, cwd=directory)

    _once(directory, [package], make)


def python_linters() -> Path:
    """Installs ruff and mypy, and returns the directory of their executables."""
    _venv(LINTERS / "python", LINT / "requirements.txt")
    return LINTERS / "python" / "bin"


def javascript_linters() -> Path:
    """Installs ESLint and TypeScript, and returns the directory that contains their node_modules."""
    _npm(LINTERS / "node", LINT / "package.json")
    return LINTERS / "node"


def shellcheck() -> Path:
    """Returns the system's shellcheck, or else installs conda-forge's if micromamba is available."""
    if shutil.which("shellcheck") or not shutil.which("micromamba"):
        need("shellcheck")
        return Path("shellcheck")
    return conda_program("shellcheck")


def conda_program(name: str, program: str | None = None, directory: Path = LINTERS) -> Path:
    """Installs the pinned version of a program from conda-forge. Without micromamba, returns the system's."""
    if not shutil.which("micromamba"):
        if found := shutil.which(program or name):
            return Path(found)
        raise Missing(f"needs {name} or micromamba, not installed here")
    prefix = directory / f"{name}-{CONDA_VERSIONS[name]}"
    command = ["micromamba", "create", "-y", "-q", "-p", prefix, "-c", "conda-forge", f"{name}={CONDA_VERSIONS[name]}"]
    _once(prefix, [], lambda: shell.must_run(command, log(name), 600))
    return prefix / "bin" / (program or name)


def seaweedfs() -> Path:
    return conda_program("seaweedfs", "weed", TARGET)


def helm() -> Path:
    return conda_program("kubernetes-helm", "helm")


def kubernetes(program: str) -> Path:
    """Returns etcd, kubectl or a server of the control plane."""
    package = {"etcd": "etcd", "kubectl": "kubernetes-client"}.get(program, "kubernetes-server")
    return conda_program(package, program)


def debian_root(suite: str, packages: list[str]) -> Path:
    """Returns a tar archive of a minimal Debian, with `packages` and a subset of those in the image debian:SUITE-slim."""
    directory = INSTALLED / "-".join(["debian", suite, *packages])

    def make() -> None:
        need("mmdebstrap", "unshare")
        directory.mkdir()
        command = ["unshare", "--mount", "mmdebstrap", "--variant=essential", ",".join(["--include=passwd", *packages]), suite, directory / "root.tar"]
        shell.must_run(command, log("debian"), 1800)

    _once(directory, [], make)
    return directory / "root.tar"


def container_tools() -> None:
    need_root("networks and root file systems of its own")
    need("bwrap", "ip", "mmdebstrap", "prlimit", "strip", "unshare")
    need_library("libseccomp", "libseccomp-dev")
    conda_program("docker-compose")


def chart_tools() -> None:
    need_root("networks and root file systems of its own")
    need("bwrap", "ip", "mmdebstrap", "openssl", "strip", "unshare")
    helm()
    for program in ("etcd", "kubectl", "kube-apiserver"):
        kubernetes(program)
    prometheus("promtool")
    seaweedfs()


def repository_tools() -> None:
    conda_program("actionlint")
    conda_program("cargo-deny")
    shellcheck()


def _maven(pom, libs):
    command = ["mvn", "-q", "-B", "-f", pom, f"-Dmaven.repo.local={MAVEN_REPOSITORY}"]
    goal = ["dependency:copy-dependencies", f"-DoutputDirectory={libs}"]
    with locked(MAVEN_REPOSITORY):
        # A registry that hiccups is asked once more.
        if shell.run(command + goal, log("maven"), 600) != 0:
            shell.must_run(command + goal, log("maven"), 600)


def java():
    need("java", "javac", "mvn")
    pom = CLIENTS / "java" / "pom.xml"
    _once(JAVA_LIBS, [pom], lambda: _maven(pom, JAVA_LIBS))
    sources = sorted((CLIENTS / "java").glob("*.java"))
    _once(JAVA_CLASSES, sources, lambda: _javac(sources, JAVA_LIBS, JAVA_CLASSES))


def _javac(sources, libs, classes):
    # Annotations of libraries' own classes, and those that no processor asks for, are not ours.
    command = ["javac", "--release", "25", "-Xlint:all,-processing,-classfile", "-Werror", "-cp", f"{libs}/*", "-d", classes]
    shell.must_run([*command, *sources], log("javac"), 300)


def go_client() -> None:
    need("go")
    source = CLIENTS / "go"
    command = ["go", "build", "-buildvcs=false", "-o", GO_CLIENT / "continuous", "."]
    _once(GO_CLIENT, sorted(source.iterdir()), lambda: shell.must_run(command, log("go"), 900, cwd=source))


def serializers() -> None:
    """Installs the schema registry clients of four languages. Go's links a prebuilt librdkafka, which needs gcc."""
    need("java", "javac", "mvn", "node", "npm", "go", "gcc")
    source = CLIENTS / "serializers"
    _venv(SERIALIZERS / "venv", source / "requirements.txt")
    _npm(SERIALIZERS / "node", source / "package.json")
    pom, sources = source / "pom.xml", sorted(source.glob("*.java"))
    libs, classes = SERIALIZERS / "libs", SERIALIZERS / "classes"
    _once(libs, [pom], lambda: _maven(pom, libs))
    _once(classes, [*sources, pom], lambda: _javac(sources, libs, classes))
    command = ["go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", SERIALIZERS / "go" / "client", "."]
    _once(SERIALIZERS / "go", sorted((source / "go").iterdir()), lambda: shell.must_run(command, log("go"), 1800, cwd=source / "go"))


def browser_driver() -> Path:
    """Installs Playwright for the Python of the client suites, and returns the directory to import it from."""
    need("chromium")
    python()
    requirements = CLIENTS / "console" / "requirements.txt"
    pip = [VENV / "bin" / "python", "-m", "pip", "install", "--disable-pip-version-check", "-q", "--target", BROWSER_DRIVER, "-r", requirements]
    _once(BROWSER_DRIVER, [requirements], lambda: shell.must_run(pip, log("playwright"), 600))
    return BROWSER_DRIVER


def prometheus(name: str) -> Path:
    """Returns prometheus or promtool: the system's, or else Debian's. That is only unpacked, since installing it starts a service."""
    if found := shutil.which(name):
        return Path(found)
    prefix, output = INSTALLED / "prometheus", log("prometheus")

    def unpack() -> None:
        if not shutil.which("apt-get"):
            raise Missing(f"needs {name}, not installed here")
        prefix.mkdir()
        if IN_CI and os.geteuid() == 0:
            with locked(TARGET / "apt"):
                shell.run(["apt-get", "update"], output, 600)
        for wanted in ["prometheus", "promtool"]:
            # Debian 12 has both programs in the first package.
            if (prefix / "usr/bin" / wanted).exists():
                continue
            if shell.run(["apt-get", "download", wanted], output, 600, cwd=prefix) != 0:
                raise Missing(f"needs {wanted}, which apt-get cannot download: see {output}")
            (package,) = prefix.glob("*.deb")
            shell.must_run(["dpkg-deb", "--extract", package, prefix], output, 600)
            package.unlink()

    _once(prefix, [], unpack)
    return prefix / "usr/bin" / name


def loop_devices(tools):
    need_root("file systems on loop devices")
    need(*tools)
    if not os.path.exists("/dev/loop-control"):
        raise Missing("needs loop devices, which this kernel or container has not")


def volatile_disk() -> Path:
    """Builds the FUSE disk of the power-cut test, and returns its executable."""
    if not os.path.exists("/dev/fuse"):
        raise Missing("needs FUSE, but /dev/fuse does not exist")
    need("gcc")
    fuse = need_library("fuse3", "libfuse3-dev")
    source, program = harness_file("volatile_disk.c"), VOLATILE_DISK / "volatile_disk"

    def make() -> None:
        VOLATILE_DISK.mkdir()
        shell.must_run(["gcc", "-std=gnu23", "-O2", "-Wall", "-Wextra", "-Werror", "-pthread", "-o", program, source, *fuse], log("volatile-disk"), 120)

    _once(VOLATILE_DISK, [source], make)
    return program


def reference_broker():
    need("java", "mvn")
    pom = harness_file("reference-broker.pom.xml")
    _once(REFERENCE_LIBS, [pom], lambda: _maven(pom, REFERENCE_LIBS))


def asker():
    """The command of the program that sends requests written in JSON, on the classes of Kafka itself."""
    need("javac")
    reference_broker()
    sources = sorted((CLIENTS / "answers").glob("*.java"))
    pom = harness_file("reference-broker.pom.xml")
    _once(ASKER_CLASSES, [*sources, pom], lambda: _javac(sources, REFERENCE_LIBS, ASKER_CLASSES))
    return ["java", "-Xmx256m", "-cp", f"{ASKER_CLASSES}:{REFERENCE_LIBS}/*", "Ask"]


def reference_tools():
    # The compiler, as what runs the tools is compiled where it runs.
    need("java", "javac", "mvn")
    pom = harness_file("reference-tools.pom.xml")
    _once(TOOLS_LIBS, [pom], lambda: _maven(pom, TOOLS_LIBS))


def streams():
    """Kafka Streams, and the application of ours that runs on it."""
    need("java", "javac", "mvn")
    pom = CLIENTS / "streams" / "pom.xml"
    _once(STREAMS_LIBS, [pom], lambda: _maven(pom, STREAMS_LIBS))
    sources = sorted((CLIENTS / "streams").glob("*.java"))
    _once(STREAMS_CLASSES, [*sources, pom], lambda: _javac(sources, STREAMS_LIBS, STREAMS_CLASSES))


def connect():
    need("java", "mvn")
    pom = harness_file("connect.pom.xml")
    _once(CONNECT_LIBS, [pom], lambda: _maven(pom, CONNECT_LIBS))


def mirror_maker() -> None:
    need("java", "mvn")
    pom = harness_file("mirror-maker.pom.xml")
    _once(MIRROR_MAKER_LIBS, [pom], lambda: _maven(pom, MIRROR_MAKER_LIBS))


def kafka_tests() -> None:
    """Apache Kafka's integration tests, and the classes that run them against Millrace."""
    need("java", "javac", "mvn")
    pom = KAFKA_TESTS / "pom.xml"
    _once(KAFKA_TESTS_LIBS, [pom], lambda: _maven(pom, KAFKA_TESTS_LIBS))
    sources = sorted(KAFKA_TESTS.glob("src/**/*.java"))
    _once(KAFKA_TESTS_CLASSES, [*sources, pom], lambda: _javac(sources, KAFKA_TESTS_LIBS, KAFKA_TESTS_CLASSES))
