// Node's etcd3. ../__init__.py describes what a driver does.
const { readFileSync } = require("node:fs");
const { text } = require("node:stream/consumers");
const { setTimeout: sleep } = require("node:timers/promises");
const tls = require("node:tls");
const { Etcd3 } = require("etcd3");
const { ConnectionPool } = require("etcd3/lib/connection-pool");

const TTL_SECONDS = 10;
const TIMEOUT_MS = 5000;
const INTERVAL_MS = 500;
const URLS = process.argv.slice(2);
const { KEY, CA_FILE, PASSWORD } = process.env;

// grpc-js passes a member's IP address as the server name, which Node.js rejects. etcd3 has no
// option that also changes this for its login. The certificate is still checked against the address.
const connectTls = tls.connect;
tls.connect = ({ servername, ...options }, ...rest) => connectTls(options, ...rest);

function report(...words) {
  console.log(words.join(" ").replaceAll("\n", " "));
}

async function connect(number) {
  const options = { hosts: [...URLS.slice(number + 1), ...URLS.slice(0, number + 1)] };
  if (PASSWORD) {
    options.credentials = { rootCertificate: readFileSync(CA_FILE) };
    options.auth = { username: "root", password: PASSWORD };
  }
  const client = new Etcd3(options);
  const watcher = await client.watch().key(KEY).create();
  watcher.on("put", (kv) => report(number, "event", kv.version));
  watcher.on("error", (error) => report(number, "watch-ended", error));
  report(number, "ready");
  return client;
}

async function holdLease(client, number) {
  const lease = client.lease(TTL_SECONDS);
  lease.on("lost", (error) => report(number, "lease-lost", error));
  await lease.put(`${KEY}/${number}`).value("x");
  report(number, "leased");
}

async function request(number, operation, builder) {
  report(number, "request", operation);
  try {
    await builder.options({ deadline: Date.now() + TIMEOUT_MS }).exec();
    report(number, "ok", operation);
  } catch (error) {
    report(number, "failed", operation, error);
  }
}

async function sendRequests(client, number) {
  for (;;) {
    await request(number, "put", client.put(KEY).value("x"));
    await request(number, "get", client.get(KEY));
    await sleep(INTERVAL_MS);
  }
}

async function main() {
  // Opens each client's streams on its last host, instead of a random one.
  ConnectionPool.deterministicOrder = true;
  const clients = await Promise.all([...URLS.keys()].map(connect));
  await text(process.stdin);
  await Promise.all(clients.map(holdLease));
  ConnectionPool.deterministicOrder = false;
  await Promise.all(clients.map(sendRequests));
}

main();
