// Writes and reads a key over TLS, with a user's token. See docs/using/clients.md.

import { Etcd3 } from "etcd3";
import { ca, setting } from "./settings.mjs";

const client = new Etcd3({
  hosts: setting("ETCD_SERVERS").split(",").map((server) => `https://${server}`),
  credentials: { rootCertificate: ca },
  auth: { username: "app", password: setting("APP_PASSWORD") },
});
try {
  await client.put("/app").value("hello from Node");
  console.log(await client.get("/app").string());
} finally {
  client.close();
}
