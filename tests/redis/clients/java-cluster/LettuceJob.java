// Lettuce's cluster client. See ../../test_clients.py.

import io.lettuce.core.RedisException;
import io.lettuce.core.ScanArgs;
import io.lettuce.core.ScanIterator;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.sync.RedisAdvancedClusterCommands;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import java.util.List;
import java.util.TreeSet;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;

public class LettuceJob {
    static final List<String> KEYS = IntStream.range(0, 100).mapToObj(number -> "lettuce:" + number).sorted().toList();

    public static void main(String[] arguments) throws Exception {
        try (var client = RedisClusterClient.create(arguments[0])) {
            var cluster = client.connect().sync();
            job(client, cluster, "before");
            System.out.println("ready");
            System.in.read();
            int errors = 0;
            for (int at = 0; at < KEYS.size(); ) {
                try {
                    expect(cluster.get(KEYS.get(at)), "before");
                    at++;
                } catch (RedisException error) {
                    System.err.println("Lettuce: " + error);
                    errors++;
                    Thread.sleep(100);
                }
            }
            job(client, cluster, "after");
            System.out.println(errors);
        }
    }

    static void job(RedisClusterClient client, RedisAdvancedClusterCommands<String, String> cluster, String value) throws InterruptedException {
        KEYS.forEach(key -> cluster.set(key, value));
        cluster.mget(KEYS.toArray(String[]::new)).forEach(reply -> expect(reply.getValue(), value));
        var scanned = new TreeSet<String>();
        ScanIterator.scan(cluster, ScanArgs.Builder.matches("lettuce:*")).forEachRemaining(scanned::add);
        expect(List.copyOf(scanned), KEYS);

        String first = "{lettuce}" + value + ":1", second = "{lettuce}" + value + ":2";
        cluster.incr(first);
        cluster.rename(first, second);
        expect(cluster.get(second), "1");
        for (var key : KEYS.subList(0, 20)) expect(cluster.eval("return redis.call('GET', KEYS[1])", ScriptOutputType.VALUE, key), value);

        var messages = new LinkedBlockingQueue<String>();
        try (var subscriber = client.connectPubSub()) {
            subscriber.addListener(new RedisPubSubAdapter<>() {
                @Override public void message(String channel, String message) { messages.add(message); }
                @Override public void smessage(String channel, String message) { messages.add(message); }
            });
            subscriber.sync().subscribe(first);
            cluster.publish(first, "plain");
            expect(messages.take(), "plain");
            subscriber.sync().ssubscribe(second);
            cluster.spublish(second, "sharded");
            expect(messages.take(), "sharded");
        }
    }

    static void expect(Object found, Object expected) {
        if (!expected.equals(found)) throw new AssertionError("found " + found + ", expected " + expected);
    }
}
