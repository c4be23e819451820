package millrace;

import static java.nio.file.StandardOpenOption.APPEND;
import static java.nio.file.StandardOpenOption.CREATE;

import java.io.IOException;
import java.net.ConnectException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import org.apache.kafka.common.utils.Utils;

/** One {@code millrace serve} process, configured like the Kafka broker that a test asks for. */
final class BrokerProcess {
    private static final String BINARY = System.getProperty("millrace.binary");
    /** ci/harness/conformance/kafka_suite_results.py searches the broker logs for these two markers. */
    private static final String DROPPED = "harness: dropped the rejected config ";
    private static final String CRASHED = "harness: the broker exited unexpectedly with code ";
    /** The exit code of a broker that is stopped before it has installed its signal handler. */
    private static final int EXIT_SIGTERM = 128 + 15;
    /** Configs that flags replace, or that only concern Kafka's own nodes and Java classes. */
    private static final Pattern NOT_PASSED = Pattern.compile(String.join("|",
        "(advertised\\.)?listeners", "listener\\..*", "(node|broker)\\.id", "process\\.roles",
        "(metadata\\.)?log\\.dirs?", "controller\\..*", "controlled\\..*", "inter\\.broker\\..*",
        "security\\.inter\\..*", "ssl\\.(key|trust|endpoint|secure|provider).*", "sasl\\..*",
        "principal\\.builder\\.class", "unstable\\..*", ".*\\s.*"));

    final int id;
    final Map<String, String> overrides;
    int disks = 1;
    final ReservedPort clientPort = new ReservedPort();
    final ReservedPort peerPort = new ReservedPort();
    /** Null unless the cluster authorizes plaintext clients. */
    private final SuperuserProxy proxy;
    private final Cluster cluster;
    private final Path log;
    /** Null while the broker is meant to be down. */
    private volatile Process process;

    BrokerProcess(Cluster cluster, int id, Map<String, String> overrides) throws IOException {
        this.cluster = cluster;
        this.id = id;
        this.overrides = new TreeMap<>(overrides);
        proxy = cluster.authorizesPlaintext() ? new SuperuserProxy() : null;
        log = cluster.directory.resolve("broker-" + id + ".log");
    }

    Path dataDirectory() {
        return cluster.directory.resolve("data-" + id);
    }

    private Path otherDirectory(int disk) {
        return cluster.directory.resolve("data-" + id + "-" + disk);
    }

    int superuserPort() {
        return proxy == null ? clientPort.number : proxy.port();
    }

    boolean isAlive() {
        Process current = process;
        return current != null && current.isAlive();
    }

    /** Returns once the client port is open. Configs that Millrace rejects are dropped, one per attempt. */
    synchronized void start() throws IOException, InterruptedException, GeneralSecurityException {
        if (isAlive()) return;
        stop();
        Map<String, String> configs = configs();
        List<String> flags = flags(configs);
        int peerListen = flags.indexOf("--peer-listen");
        // With an empty directory and no seeds, the broker would wait for a cluster that it had lost.
        if (peerListen >= 0 && !flags.contains("--cluster-seeds") && !Files.exists(dataDirectory())) {
            List<String> alone = new ArrayList<>(flags);
            alone.subList(peerListen, peerListen + 2).clear();
            launchDroppingRejected(alone, configs);
            long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(Cluster.TIMEOUT_MS);
            while (!isServing()) {
                if (process.waitFor(20, TimeUnit.MILLISECONDS) || System.nanoTime() > deadline) {
                    throw new IllegalStateException("broker " + id + " did not start alone: " + lastError());
                }
            }
            stop();
        }
        launchDroppingRejected(flags, configs);
    }

    private void launchDroppingRejected(List<String> flags, Map<String, String> configs) throws IOException, InterruptedException {
        while (!launch(flags, configs)) {
            String error = lastError();
            // The error names the rejected config first. Its remedy may name others.
            String rejected = configs.keySet().stream()
                .filter(error::contains)
                .min(Comparator.<String>comparingInt(error::indexOf).thenComparingInt(key -> -key.length()))
                .orElseThrow(() -> new IllegalStateException("broker " + id + " failed to start: " + error));
            appendToLog(DROPPED + rejected);
            configs.remove(rejected);
        }
    }

    private Map<String, String> configs() {
        Map<String, String> configs = new TreeMap<>(cluster.configs);
        configs.putAll(overrides);
        configs.keySet().removeIf(NOT_PASSED.asMatchPredicate());
        // Other principal types come from a test's principal builder.
        configs.computeIfPresent("super.users", (key, users) -> users.startsWith("User:") ? users : null);
        // Millrace expires producer IDs during its retention check.
        String expirationCheck = configs.get("producer.id.expiration.check.interval.ms");
        if (expirationCheck != null) configs.putIfAbsent("log.retention.check.interval.ms", expirationCheck);
        if (proxy != null) addSuperuser(configs, Certificates.SUPERUSER);
        if (cluster.usesSasl()) {
            configs.put("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
            // --first-user enables authorization unless this config is empty.
            configs.putIfAbsent("authorizer.class.name", "");
            if (!configs.get("authorizer.class.name").isEmpty()) addSuperuser(configs, Cluster.SASL_ADMIN);
        }
        return configs;
    }

    private static void addSuperuser(Map<String, String> configs, String name) {
        configs.merge("super.users", "User:" + name, (users, user) -> users + ";" + user);
    }

    private List<String> flags(Map<String, String> configs) throws IOException, GeneralSecurityException {
        Map<String, Object> flags = new TreeMap<>(Map.of(
            "--node-id", id,
            "--data-dir", dataDirectory(),
            "--admin-listen", ReservedPort.HOST + ":0",
            "--shards", 1,
            "--memory", "256MiB"));
        if (cluster.brokers.size() > 1) flags.put("--peer-listen", peerPort.address());
        List<BrokerProcess> seeds = cluster.seeds();
        if (!seeds.equals(List.of(this))) {
            List<String> addresses = seeds.stream().map(seed -> seed.peerPort.address()).toList();
            flags.put("--cluster-seeds", String.join(",", addresses));
        }
        String listeners = cluster.protocol.name + "://" + clientPort.address();
        // Tests compare the advertised host with "localhost".
        String advertised = cluster.protocol.name + "://localhost:" + clientPort.number;
        if (proxy != null) {
            listeners += ",SSL://" + proxy.upstream.address();
            advertised += ",SSL://localhost:" + proxy.port();
            flags.put("--tls-cert", Certificates.generated().broker());
            flags.put("--tls-client-ca", Certificates.generated().ca());
        } else if (Cluster.usesTls(cluster.protocol)) {
            Path keys = cluster.directory.resolve("keystore-" + id + ".pem");
            flags.put("--tls-cert", Certificates.exportKeyStore(cluster.sslConfig, keys));
            if (configs.containsKey("ssl.client.auth") && !cluster.usesSasl()) {
                Path trusted = cluster.directory.resolve("truststore-" + id + ".pem");
                flags.put("--tls-client-ca", Certificates.exportTrustStore(cluster.sslConfig, trusted));
            }
        }
        flags.put("--listen", listeners);
        flags.put("--advertise", advertised);
        if (cluster.usesSasl()) {
            Path password = cluster.directory.resolve("password-" + id);
            flags.put("--first-user", Cluster.SASL_ADMIN);
            flags.put("--first-password-file", Files.writeString(password, Cluster.password(Cluster.SASL_ADMIN)));
        }
        List<String> arguments = new ArrayList<>();
        flags.forEach((flag, value) -> arguments.addAll(List.of(flag, value.toString())));
        for (int disk = 1; disk < disks; disk++) arguments.addAll(List.of("--data-dir", otherDirectory(disk).toString()));
        return arguments;
    }

    /** Returns false if the process exits without listening. Millrace validates its configs before it listens. */
    private boolean launch(List<String> flags, Map<String, String> configs) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>(List.of(BINARY, "serve"));
        command.addAll(flags);
        configs.forEach((key, value) -> command.addAll(List.of("--set", key + "=" + value)));
        appendToLog("$ " + String.join(" ", command));
        process = new ProcessBuilder(command)
            .redirectErrorStream(true)
            .redirectOutput(ProcessBuilder.Redirect.appendTo(log.toFile()))
            .start();
        long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(Cluster.TIMEOUT_MS);
        while (!process.waitFor(20, TimeUnit.MILLISECONDS)) {
            if (isListening()) return true;
            if (System.nanoTime() > deadline) throw new IllegalStateException("broker is not listening, see " + log);
        }
        process = null;
        return false;
    }

    private boolean isListening() throws IOException {
        try {
            new Socket(ReservedPort.HOST, clientPort.number).close();
            return true;
        } catch (ConnectException refused) {
            return false;
        }
    }

    /** Whether the current process has printed its banner, which it does once it has registered and serves clients. */
    boolean isServing() throws IOException {
        String text = Files.readString(log);
        return text.lastIndexOf("\nlistening on ") > text.lastIndexOf("\n$ ");
    }

    /** The fatal error that the process printed last, on one line. */
    String lastError() throws IOException {
        String text = Files.readString(log);
        int start = text.lastIndexOf("\nmillrace: ");
        return start < text.lastIndexOf("\n$ ") || start < 0
            ? "no error message, see " + log
            : text.substring(start).replaceAll("\\s+", " ").trim();
    }

    /** Shuts the broker down gracefully. */
    void stop() throws IOException, InterruptedException {
        Process stopping = takeProcess();
        if (stopping == null) return;
        stopping.destroy();
        try {
            if (!stopping.waitFor(Cluster.TIMEOUT_MS, TimeUnit.MILLISECONDS)) {
                throw new IOException("broker did not shut down after SIGTERM, see " + log);
            }
            int code = stopping.exitValue();
            if (code != 0 && code != EXIT_SIGTERM) appendToLog(CRASHED + code);
        } finally {
            stopping.destroyForcibly();
        }
    }

    private synchronized Process takeProcess() throws IOException {
        Process taken = process;
        process = null;
        if (taken != null && !taken.isAlive()) appendToLog(CRASHED + taken.exitValue());
        return taken;
    }

    /** Kills the broker, frees its ports and deletes its data. The log stays. */
    void destroy() throws IOException {
        Process killed = takeProcess();
        if (killed != null) killed.destroyForcibly().onExit().join();
        clientPort.close();
        peerPort.close();
        if (proxy != null) proxy.close();
        Utils.delete(dataDirectory().toFile());
        for (int disk = 1; disk < disks; disk++) Utils.delete(otherDirectory(disk).toFile());
    }

    private void appendToLog(String line) throws IOException {
        Files.writeString(log, line + "\n", CREATE, APPEND);
    }
}
