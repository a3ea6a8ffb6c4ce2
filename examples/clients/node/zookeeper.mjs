// Writes and reads a znode over TLS, with a user's token. See docs/using/clients.md.

import { once } from "node:events";
import net from "node:net";
import { pipeline } from "node:stream";
import tls from "node:tls";
import zookeeper from "node-zookeeper-client";
import { ca, setting } from "./settings.mjs";

/**
 * Opens a TLS tunnel to a server and returns its loopback address, because node-zookeeper-client does not support TLS.
 * @param {string} server
 */
async function openTunnel(server) {
  const [host, port] = server.split(":");
  const listener = net.createServer((plain) => {
    const secure = tls.connect({ host, port: Number(port), ca });
    secure.on("error", (error) => console.error(`${server}: ${error.message}`));
    pipeline(plain, secure, plain, () => plain.destroy());
  });
  await once(listener.listen(0, "127.0.0.1").unref(), "listening");
  return `127.0.0.1:${/** @type {net.AddressInfo} */ (listener.address()).port}`;
}

const tunnels = await Promise.all(setting("ZK_SERVERS").split(",").map(openTunnel));
const client = zookeeper.createClient(tunnels.join(","));
client.addAuthInfo("digest", Buffer.from(`app:${setting("APP_PASSWORD")}`));
client.connect();
await once(client, "connected", { signal: AbortSignal.timeout(10_000) });

client.setData("/app", Buffer.from("hello from Node"), (error) => {
  if (error) throw error;
  client.getData("/app", (error, data) => {
    if (error) throw error;
    console.log(String(data));
    client.close();
  });
});
