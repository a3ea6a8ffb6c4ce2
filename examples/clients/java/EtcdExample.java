import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import java.io.File;
import java.net.URI;
import java.util.Arrays;

/** Writes and reads a key over TLS, with a user's token. See docs/using/clients.md. */
public class EtcdExample {
    public static void main(String[] args) throws Exception {
        String certs = System.getenv("CERTS");
        String[] servers = System.getenv("ETCD_SERVERS").split(",");
        var builder = Client.builder()
                .endpoints(Arrays.stream(servers).map(server -> URI.create("https://" + server)).toList())
                .sslContext(tls -> tls.trustManager(new File(certs, "ca.pem")))
                .user(bytes("app"))
                .password(bytes(System.getenv("APP_PASSWORD")));

        try (Client client = builder.build()) {
            var kv = client.getKVClient();
            kv.put(bytes("/app"), bytes("hello from Java")).get(30, SECONDS);
            for (var pair : kv.get(bytes("/app")).get(30, SECONDS).getKvs()) {
                System.out.println(pair.getValue().toString(UTF_8));
            }
        }
    }

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }
}
