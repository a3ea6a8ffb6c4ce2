// Lettuce's cluster client counts at half of its full rate, until a line arrives. See ../../test_clients.py.

import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.sync.RedisAdvancedClusterCommands;
import java.util.concurrent.locks.LockSupport;

public class LettuceCounting {
    static final int COUNTERS = 50, UNPACED = 500;
    static int calls = 0;

    public static void main(String[] arguments) throws Exception {
        try (var client = RedisClusterClient.create(arguments[0])) {
            var cluster = client.connect().sync();
            long began = System.nanoTime();
            while (calls < UNPACED) count(cluster);
            long pause = (System.nanoTime() - began) / UNPACED;
            System.out.println("ready");
            while (System.in.available() == 0) {
                count(cluster);
                LockSupport.parkNanos(pause);
            }
            System.out.println("Lettuce: " + calls + " writes");
        }
    }

    static void count(RedisAdvancedClusterCommands<String, String> cluster) {
        long value = cluster.incr("lettuce:" + calls % COUNTERS);
        if (value != calls / COUNTERS + 1) throw new AssertionError("call " + calls + " has returned " + value);
        calls++;
    }
}
