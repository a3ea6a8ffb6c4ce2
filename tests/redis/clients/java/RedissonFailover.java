// Redisson: map caches whose entries expire, and a batch without replies. See ../../test_clients.py.

import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import org.redisson.Redisson;
import org.redisson.api.BatchOptions;
import org.redisson.api.RedissonClient;
import org.redisson.client.RedisException;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

public class RedissonFailover {
    public static void main(String[] sentinels) throws Exception {
        var config = new Config().setCodec(StringCodec.INSTANCE);
        var servers = config.useSentinelServers().setMasterName("mymaster");
        for (var sentinel : sentinels) servers.addSentinelAddress("redis://" + sentinel);
        var client = Redisson.create(config);
        try {
            job(client, "before");
            System.out.println("ready");
            System.in.read();
            job(client, "after");
        } finally {
            client.shutdown();
        }
    }

    static void job(RedissonClient client, String expected) throws InterruptedException {
        eventually(() -> expected.equals(client.getBucket("shared").get()));
        var scripted = client.<String, String>getMapCache("scripted");
        var fields = client.<String, String>getMapCacheNative("fields");
        eventually(() -> {
            scripted.fastPut("kept", expected, 1, TimeUnit.HOURS);
            fields.fastPut("kept", expected, Duration.ofHours(1));
            fields.fastPut("brief", expected, Duration.ofMillis(100));
            var batch = client.createBatch(BatchOptions.defaults().skipResult());
            batch.getBucket("batched").setAsync(expected);
            batch.execute();
            return true;
        });
        eventually(() -> expected.equals(scripted.get("kept")) && expected.equals(fields.get("kept")));
        eventually(() -> fields.get("brief") == null && expected.equals(client.getBucket("batched").get()));
    }

    static void eventually(BooleanSupplier condition) throws InterruptedException {
        for (int tries = 0; tries < 600; tries++) {
            try {
                if (condition.getAsBoolean()) return;
            } catch (RedisException error) {
                System.err.println(error.getMessage());
            }
            Thread.sleep(100);
        }
        throw new AssertionError("the condition never held");
    }
}
