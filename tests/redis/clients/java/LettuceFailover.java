// Lettuce, which writes to the master and reads from replicas. See ../../test_clients.py.

import io.lettuce.core.ReadFrom;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.sync.RedisCommands;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import java.util.concurrent.CancellationException;
import java.util.function.BooleanSupplier;

public class LettuceFailover {
    public static void main(String[] sentinels) throws Exception {
        var client = RedisClient.create();
        var uri = RedisURI.create("redis-sentinel://" + String.join(",", sentinels) + "#mymaster");
        var connection = MasterReplica.connect(client, StringCodec.UTF8, uri);
        connection.setReadFrom(ReadFrom.REPLICA);
        try {
            job(connection.sync(), "before");
            System.out.println("ready");
            System.in.read();
            job(connection.sync(), "after");
        } finally {
            client.shutdown();
        }
    }

    static void job(RedisCommands<String, String> redis, String expected) throws InterruptedException {
        eventually(() -> expected.equals(redis.get("shared")));
        eventually(() -> "OK".equals(redis.set("own", expected)));
        eventually(() -> {
            if (!expected.equals(redis.get("own"))) throw new AssertionError("a replica gave a stale value");
            return true;
        });
    }

    static void eventually(BooleanSupplier condition) throws InterruptedException {
        for (int tries = 0; tries < 600; tries++) {
            try {
                if (condition.getAsBoolean()) return;
            } catch (RedisException | CancellationException error) {
                System.err.println(error.getMessage());
            }
            Thread.sleep(100);
        }
        throw new AssertionError("the condition never held");
    }
}
