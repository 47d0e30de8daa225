// Usage: node cloudevents.mjs URL
// Sends events with the official SDK in each mode. The server responds with the request that the function
// received, which the SDK must read as the same event.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import process from "node:process";
import { CloudEvent, HTTP } from "cloudevents";

const samples = [
  { datacontenttype: "application/json", data: { total: 12.5, name: "Grüße <&>" } },
  { datacontenttype: "text/plain", data: "two\nlines" },
  { datacontenttype: "application/octet-stream", data: new Uint8Array([0, 255, 128]) },
];
const modes = {
  binary: HTTP.binary,
  structured: HTTP.structured,
  batched: (event) => ({ headers: { "content-type": "application/cloudevents-batch+json" }, body: JSON.stringify([event]) }),
};

for (const queue of ["one", "many"]) {
  for (const [mode, encode] of Object.entries(modes)) {
    for (const sample of samples) {
      const label = `${mode} ${sample.datacontenttype} to ${queue}`;
      const sent = new CloudEvent({ source: "/shop", type: "order.paid", subject: "orders/7", tenant: "acme", ...sample });
      const response = await fetch(`${process.argv[2]}/${queue}`, { method: "POST", ...encode(sent) });
      const bytes = Buffer.from(await response.arrayBuffer());
      assert.equal(response.status, 200, `${label}: ${bytes}`);
      const binary = sample.data instanceof Uint8Array;
      const body = binary && queue === "one" ? bytes : bytes.toString();
      const [got] = [HTTP.toEvent({ headers: Object.fromEntries(response.headers), body })].flat();
      got.validate();
      for (const name of ["specversion", "id", "source", "type", "subject", "time", "tenant", "datacontenttype"]) {
        assert.equal(got[name], sent[name], `${label}: ${name}`);
      }
      assert.deepEqual(binary ? Uint8Array.from(got.data) : got.data, sample.data, label);
    }
  }
}
