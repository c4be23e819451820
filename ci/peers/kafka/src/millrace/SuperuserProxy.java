package millrace;

import java.io.Closeable;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import javax.net.ssl.SSLSocketFactory;

/**
 * Forwards plaintext connections to a broker's SSL listener, with a superuser's client certificate. Stands in for the
 * inter-broker listener, which the principal builder of Kafka's authorizer tests maps to a superuser.
 */
final class SuperuserProxy implements Closeable {
    private interface Io {
        void run() throws IOException;
    }

    final ReservedPort upstream = new ReservedPort();
    private final SSLSocketFactory tls = Certificates.generated().superuser().getSocketFactory();
    private final ServerSocket listener = new ServerSocket(0, 50, InetAddress.getByName(ReservedPort.HOST));

    SuperuserProxy() throws IOException {
        spawn(() -> {
            while (true) {
                Socket client = listener.accept();
                spawn(() -> forward(client));
            }
        });
    }

    int port() {
        return listener.getLocalPort();
    }

    private void forward(Socket client) throws IOException {
        try (client; Socket broker = tls.createSocket(ReservedPort.HOST, upstream.number)) {
            client.setTcpNoDelay(true);
            broker.setTcpNoDelay(true);
            spawn(() -> copy(client, broker));
            copy(broker, client);
        }
    }

    private static void copy(Socket from, Socket to) throws IOException {
        try (to) {
            from.getInputStream().transferTo(to.getOutputStream());
        }
    }

    private static void spawn(Io task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (IOException error) {
                // Closing either socket ends the task this way. The client sees any other error as a disconnect.
                System.err.println("superuser proxy: " + error);
            }
        }, "superuser-proxy");
        thread.setDaemon(true);
        thread.start();
    }

    @Override
    public void close() throws IOException {
        listener.close();
        upstream.close();
    }
}
