// Jedis' cluster client. See ../../test_clients.py.

import java.net.URI;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.stream.IntStream;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.JedisShardedPubSub;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.exceptions.JedisException;
import redis.clients.jedis.util.JedisURIHelper;

public class JedisJob {
    static final List<String> KEYS = IntStream.range(0, 100).mapToObj(number -> "jedis:" + number).toList();

    public static void main(String[] arguments) throws Exception {
        var url = URI.create(arguments[0]);
        var login = DefaultJedisClientConfig.builder()
            .user(JedisURIHelper.getUser(url))
            .password(JedisURIHelper.getPassword(url))
            .ssl(JedisURIHelper.isRedisSSLScheme(url));
        try (var cluster = RedisClusterClient.builder().nodes(Set.of(JedisURIHelper.getHostAndPort(url))).clientConfig(login.build()).build()) {
            job(cluster, "before");
            System.out.println("ready");
            System.in.read();
            int errors = 0;
            for (int at = 0; at < KEYS.size(); ) {
                try {
                    expect(cluster.get(KEYS.get(at)), "before");
                    at++;
                } catch (JedisException error) {
                    System.err.println("Jedis: " + error);
                    errors++;
                    Thread.sleep(100);
                }
            }
            job(cluster, "after");
            System.out.println(errors);
        }
    }

    static void job(RedisClusterClient cluster, String value) {
        KEYS.forEach(key -> cluster.set(key, value));
        try (var pipeline = cluster.pipelined()) {
            var replies = KEYS.stream().map(pipeline::get).toList();
            pipeline.sync();
            replies.forEach(reply -> expect(reply.get(), value));
        }
        expect(Set.copyOf(cluster.scanIteration(10, "jedis:*").collect(new ArrayList<>())), Set.copyOf(KEYS));

        String first = "{jedis}" + value + ":1", second = "{jedis}" + value + ":2";
        cluster.mset(first, "1", second, "2");
        expect(cluster.mget(first, second), List.of("1", "2"));
        for (var key : KEYS.subList(0, 20)) expect(cluster.eval("return redis.call('GET', KEYS[1])", 1, key), value);

        var messages = new ArrayList<String>();
        cluster.subscribe(new JedisPubSub() {
            @Override public void onSubscribe(String channel, int count) { cluster.publish(channel, "plain"); }
            @Override public void onMessage(String channel, String message) { messages.add(message); unsubscribe(); }
        }, first);
        cluster.ssubscribe(new JedisShardedPubSub() {
            @Override public void onSSubscribe(String channel, int count) { cluster.spublish(channel, "sharded"); }
            @Override public void onSMessage(String channel, String message) { messages.add(message); sunsubscribe(); }
        }, second);
        expect(messages, List.of("plain", "sharded"));
    }

    static void expect(Object found, Object expected) {
        if (!expected.equals(found)) throw new AssertionError("found " + found + ", expected " + expected);
    }
}
