// An OpenID provider on loopback, with one public client for the device flow. Its login page accepts any name.
// It takes the client's id, reads server.pem and server.key, and prints its URL.

import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const server = createServer({ cert: readFileSync("server.pem"), key: readFileSync("server.key") });
server.listen(0, "127.0.0.1", () => {
  const url = `https://127.0.0.1:${server.address().port}`;
  const client = {
    client_id: process.argv[2],
    token_endpoint_auth_method: "none",
    grant_types: ["urn:ietf:params:oauth:grant-type:device_code"],
    response_types: [],
    redirect_uris: [],
  };
  server.on("request", new Provider(url, { clients: [client], features: { deviceFlow: { enabled: true } } }).callback());
  console.log(url);
});
