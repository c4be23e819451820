package millrace;

import java.io.Closeable;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.StandardProtocolFamily;
import java.net.StandardSocketOptions;
import java.nio.channels.SocketChannel;

/**
 * A free port on 127.0.0.1, held by a socket that is bound but does not listen. Linux assigns such a port to no other
 * socket, even while its broker is down, yet lets the broker listen on it because both set SO_REUSEADDR.
 */
final class ReservedPort implements Closeable {
    static final String HOST = "127.0.0.1";

    private final SocketChannel socket;
    final int number;

    ReservedPort() throws IOException {
        socket = SocketChannel.open(StandardProtocolFamily.INET);
        socket.setOption(StandardSocketOptions.SO_REUSEADDR, true);
        socket.bind(new InetSocketAddress(HOST, 0));
        number = ((InetSocketAddress) socket.getLocalAddress()).getPort();
    }

    String address() {
        return HOST + ":" + number;
    }

    @Override
    public void close() throws IOException {
        socket.close();
    }
}
