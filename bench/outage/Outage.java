import java.util.HashSet;
import java.util.Locale;
import java.util.Set;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/** One writer on ZooKeeper's own client at its defaults. See Failover in rows.py for its input and output. */
public class Outage {
    /** The library has no default, so this is the one of zkCli.sh. */
    private static final int SESSION_TIMEOUT_MS = 30_000;

    public static void main(String[] arguments) throws Exception {
        Thread input = new Thread(() -> new java.util.Scanner(System.in).forEachRemaining(word -> {}));
        input.setDaemon(true);
        input.start();
        try (ZooKeeper client = new ZooKeeper(arguments[0], SESSION_TIMEOUT_MS, event -> {})) {
            String parent = client.create("/quorate-bench/outage-", null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT_SEQUENTIAL);
            System.out.println("ready");
            Set<String> acknowledged = new HashSet<>();
            long last = System.nanoTime();
            long gap = 0;
            int errors = 0;
            for (int number = 0; ; number++) {
                try {
                    client.create(parent + "/" + number, null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
                } catch (KeeperException.ConnectionLossException lost) {
                    errors++;
                    continue;
                }
                long now = System.nanoTime();
                gap = Math.max(gap, now - last);
                last = now;
                acknowledged.add(Integer.toString(number));
                if (!input.isAlive()) {
                    break;
                }
            }
            client.getChildren(parent, false).forEach(acknowledged::remove);
            System.out.printf(Locale.ROOT, "{\"gap_ms\": %.1f, \"errors\": %d, \"lost\": %d}%n", gap / 1e6, errors, acknowledged.size());
        }
    }
}
