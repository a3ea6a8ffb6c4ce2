import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;

/** Writes and reads a znode over TLS, with a user's token. See docs/using/clients.md. */
public class ZooKeeperExample {
    private static final int SESSION_TIMEOUT_MS = 30_000;
    private static final int ANY_VERSION = -1;

    public static void main(String[] args) throws Exception {
        String certs = System.getenv("CERTS");
        var config = new ZKClientConfig();
        config.setProperty("zookeeper.client.secure", "true");
        config.setProperty("zookeeper.clientCnxnSocket", "org.apache.zookeeper.ClientCnxnSocketNetty");
        config.setProperty("zookeeper.ssl.trustStore.location", certs + "/ca.pem");

        try (var client = new ZooKeeper(System.getenv("ZK_SERVERS"), SESSION_TIMEOUT_MS, event -> {}, config)) {
            client.addAuthInfo("digest", ("app:" + System.getenv("APP_PASSWORD")).getBytes(UTF_8));
            client.setData("/app", "hello from Java".getBytes(UTF_8), ANY_VERSION);
            System.out.println(new String(client.getData("/app", false, null), UTF_8));
        }
    }
}
