// Starts the image in its argument, and writes a key.

import assert from "node:assert";
import { EtcdContainer } from "@testcontainers/etcd";

const container = await new EtcdContainer(process.argv[2]).start();
try {
  const response = await fetch(`${container.getClientEndpoint()}/v3/kv/put`, { method: "POST", body: '{"key": "YQ=="}' });
  assert.equal(response.status, 200);
} finally {
  await container.stop();
}
