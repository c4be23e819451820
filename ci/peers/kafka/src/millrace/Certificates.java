package millrace;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.Key;
import java.security.KeyPair;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.X509Certificate;
import java.util.Base64;
import java.util.Collections;
import java.util.Map;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.test.TestSslUtils;

/** PEM files for brokers: converted from a test's key stores, or generated for {@link SuperuserProxy}. */
final class Certificates {
    static final String SUPERUSER = "CN=superuser";
    private static final String CA = "CN=ca";
    private static final String ALGORITHM = "SHA256withRSA";
    private static final int VALID_DAYS = 30;

    /** A CA, a broker's certificate and key, and a client context that authenticates as {@link #SUPERUSER}. */
    record Generated(Path ca, Path broker, SSLContext superuser) { }

    private static Generated generated;

    private Certificates() { }

    /** Writes the certificate chain and private key of the key store that {@code sslConfig} names. */
    static Path exportKeyStore(Map<String, ?> sslConfig, Path file) throws IOException, GeneralSecurityException {
        KeyStore store = load(sslConfig, "keystore");
        for (String alias : Collections.list(store.aliases())) {
            if (!store.isKeyEntry(alias)) continue;
            StringBuilder text = new StringBuilder();
            for (Certificate certificate : store.getCertificateChain(alias)) text.append(pem(certificate));
            text.append(pem(store.getKey(alias, password(sslConfig.get("ssl.key.password")))));
            return Files.writeString(file, text);
        }
        throw new GeneralSecurityException("no private key in " + sslConfig.get("ssl.keystore.location"));
    }

    /** Writes the certificates of the trust store that {@code sslConfig} names. */
    static Path exportTrustStore(Map<String, ?> sslConfig, Path file) throws IOException, GeneralSecurityException {
        KeyStore store = load(sslConfig, "truststore");
        StringBuilder text = new StringBuilder();
        for (String alias : Collections.list(store.aliases())) text.append(pem(store.getCertificate(alias)));
        return Files.writeString(file, text);
    }

    static synchronized Generated generated() {
        if (generated == null) generated = Unchecked.get(Certificates::generate);
        return generated;
    }

    private static Generated generate() throws IOException, GeneralSecurityException {
        KeyPair caKeys = TestSslUtils.generateKeyPair("RSA");
        KeyPair brokerKeys = TestSslUtils.generateKeyPair("RSA");
        KeyPair clientKeys = TestSslUtils.generateKeyPair("RSA");
        // The three flags: is a CA, authenticates a server, authenticates a client.
        X509Certificate ca = TestSslUtils.generateSignedCertificate(
            CA, caKeys, 0, VALID_DAYS, null, null, ALGORITHM, true, false, false);
        X509Certificate broker = TestSslUtils.generateSignedCertificate(
            "CN=localhost", brokerKeys, 0, VALID_DAYS, CA, caKeys, ALGORITHM, false, true, false,
            new String[] {"localhost"});
        X509Certificate client = TestSslUtils.generateSignedCertificate(
            SUPERUSER, clientKeys, 0, VALID_DAYS, CA, caKeys, ALGORITHM, false, false, true);

        char[] noPassword = new char[0];
        KeyStore store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        store.setKeyEntry("client", clientKeys.getPrivate(), noPassword, new Certificate[] {client});
        store.setCertificateEntry("ca", ca);
        KeyManagerFactory keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(store, noPassword);
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);

        return new Generated(
            Files.writeString(TestRunner.DIRECTORY.resolve("ca.pem"), pem(ca)),
            Files.writeString(TestRunner.DIRECTORY.resolve("broker.pem"), pem(broker) + pem(brokerKeys.getPrivate())),
            context);
    }

    private static KeyStore load(Map<String, ?> sslConfig, String kind) throws IOException, GeneralSecurityException {
        Object type = sslConfig.get("ssl." + kind + ".type");
        KeyStore store = KeyStore.getInstance(type == null ? "JKS" : type.toString());
        try (var in = Files.newInputStream(Path.of(sslConfig.get("ssl." + kind + ".location").toString()))) {
            store.load(in, password(sslConfig.get("ssl." + kind + ".password")));
        }
        return store;
    }

    private static char[] password(Object value) {
        if (value == null) return null;
        return (value instanceof Password password ? password.value() : value.toString()).toCharArray();
    }

    private static String pem(Certificate certificate) throws GeneralSecurityException {
        return pem("CERTIFICATE", certificate.getEncoded());
    }

    private static String pem(Key key) {
        return pem("PRIVATE KEY", key.getEncoded());
    }

    private static String pem(String label, byte[] der) {
        String base64 = Base64.getMimeEncoder(64, new byte[] {'\n'}).encodeToString(der);
        return "-----BEGIN " + label + "-----\n" + base64 + "\n-----END " + label + "-----\n";
    }
}
