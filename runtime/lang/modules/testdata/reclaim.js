import assert from 'node:assert/strict';
import { test } from 'node:test';
import { IncomingBody } from '../../js/platform/object-body.ts';
import { openChannel } from '../../js/runtime/channel.ts';
import { Exchange, newExchange } from '../../js/runtime/exchange.ts';
import { advance, ignore, listeners, operations } from './fakehost.js';

const chunk = new Uint8Array(100_000);
const times = (length, make) => Array.from({ length }, make);
const countClosed = (exchanges) => exchanges.filter((exchange) => exchange.closed).length;
const failedReads = new Set();

function fetchAndReadOnce() {
  const exchange = newExchange();
  exchange.send({ headers: { serialize: ignore } }).then(() => exchange.read()).catch(() => failedReads.add(exchange));
  return exchange;
}

for (const [kind, data, pause] of [['slow readers', chunk, 30_000], ['silent servers', false, 400_000]]) {
  for (const movesOn of [false, true]) {
    await test(`a batch with ${kind} stays until ${movesOn ? 'the next request' : 'much later'}`, async () => {
      Exchange.failAll();
      operations['http.read'] = () => data;
      const batch = times(100, fetchAndReadOnce);
      await advance(pause);
      assert.equal(countClosed(batch), 0);

      if (movesOn) fetchAndReadOnce();
      await advance(movesOn ? 200 : pause);
      assert.ok(countClosed(batch) > 0);

      for (const exchange of batch.filter(({ closed }) => closed)) {
        assert.equal(failedReads.has(exchange), !data, 'a waiting read must fail');
        await assert.rejects(exchange.read(), /the response was closed/);
      }
    });
  }
}

await test('only a further response of an object displaces others', async () => {
  let canceled = 0;
  function fullBody() {
    const body = new IncomingBody({ pause: ignore, reclaimable: true }, -1, () => canceled++);
    times(5, () => body.push(chunk));
    return body;
  }

  const bodies = times(20, fullBody);
  await advance(61_000);
  await bodies[0].read();
  assert.equal(canceled, 0);
  fullBody();
  assert.equal(canceled, 5);
});

await test('a callback outlasts leaked stubs, but leaked callbacks are closed too', () => {
  function call(hasCallback) {
    const channel = openChannel({}, '', { message: ignore, close: ignore, hasExports: () => hasCallback });
    listeners.get(channel.handle)('message', '');
    return channel;
  }

  const subscription = call(true);
  times(11_000, () => call(false));
  assert.ok(subscription.open);
  times(11_000, () => call(true));
  assert.ok(listeners.size < 10_000);
});
