import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.params.SetParams;

/** Jedis: a lock that a function releases, a pipeline, a transaction, and DUMP with RESTORE. */
public class Basics {
    private static final int TIMEOUT_MS = 60_000;
    private static final String LIBRARY = """
        #!lua name=jedis_locks
        redis.register_function('jedis_unlock', function(keys, args)
          return redis.call('get', keys[1]) == args[1] and redis.call('del', keys[1]) or 0
        end)
        """;

    public static void main(String[] args) {
        String prefix = "jedis-" + UUID.randomUUID();
        try (var jedis = new Jedis(args[0], Integer.parseInt(args[1]), TIMEOUT_MS)) {
            lock(jedis, prefix + ":lock");
            transfer(jedis, prefix + ":accounts");
            jedis.restore(prefix + ":copy", 0, jedis.dump(prefix + ":accounts"));
            expect(jedis.hgetAll(prefix + ":copy"), Map.of("a", "900", "b", "100"));
        }
    }

    private static void lock(Jedis jedis, String key) {
        var ifFree = SetParams.setParams().nx().ex(600);
        expect(jedis.set(key, "first", ifFree), "OK");
        expect(jedis.set(key, "second", ifFree), null);
        jedis.functionLoadReplace(LIBRARY);
        expect(jedis.fcall("jedis_unlock", List.of(key), List.of("second")), 0L);
        expect(jedis.fcall("jedis_unlock", List.of(key), List.of("first")), 1L);
    }

    private static void transfer(Jedis jedis, String key) {
        try (var pipeline = jedis.pipelined()) {
            for (int i = 0; i < 1000; i++) {
                pipeline.hincrBy(key, "a", 1);
            }
        }
        try (var transaction = jedis.multi()) {
            transaction.hincrBy(key, "a", -100);
            transaction.hincrBy(key, "b", 100);
            expect(transaction.exec(), List.of(900L, 100L));
        }
    }

    private static void expect(Object found, Object wanted) {
        if (!Objects.equals(found, wanted)) {
            throw new AssertionError("found " + found + ", wanted " + wanted);
        }
    }
}
