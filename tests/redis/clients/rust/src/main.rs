//! redis-rs over RESP2 and RESP3: a transaction, a scan, a script, an error code and Pub/Sub.

use std::collections::BTreeSet;

use redis::{Client, RedisResult, Script, TypedCommands};

fn main() -> RedisResult<()> {
    let args: Vec<_> = std::env::args().collect();
    for protocol in ["resp2", "resp3"] {
        let client = Client::open(format!("redis://{}:{}/?protocol={protocol}", args[1], args[2]))?;
        let name = format!("redis-rs-{}", std::process::id());
        use_set(&client, &name)?;
        publish(&client, &name)?;
    }
    Ok(())
}

fn use_set(client: &Client, key: &str) -> RedisResult<()> {
    let mut connection = client.get_connection()?;
    let members: BTreeSet<_> = (0..1000).map(|number| format!("member-{number}")).collect();
    let counts: (usize, usize) =
        redis::pipe().atomic().sadd(key, &members).scard(key).query(&mut connection)?;
    assert_eq!(counts, (1000, 1000));
    assert_eq!(connection.sscan(key)?.collect::<RedisResult<BTreeSet<String>>>()?, members);
    assert_eq!(connection.get(key).unwrap_err().code(), Some("WRONGTYPE"));

    let drain = Script::new("return #redis.call('spop', KEYS[1], ARGV[1])");
    assert_eq!(drain.key(key).arg(2000).invoke::<usize>(&mut connection)?, 1000);
    assert!(!connection.exists(key)?);
    Ok(())
}

fn publish(client: &Client, channel: &str) -> RedisResult<()> {
    let mut connection = client.get_connection()?;
    let mut subscriber = connection.as_pubsub();
    subscriber.subscribe(channel)?;
    assert_eq!(client.get_connection()?.publish(channel, "hi")?, 1);
    assert_eq!(subscriber.get_message()?.get_payload::<String>()?, "hi");
    Ok(())
}
