// Run by TestJavaScriptBucketBindingsReadAndWriteThroughFakeFetch.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import 'perigee:js/platform/kv.ts';
import 'perigee:js/platform/producer.ts';
import { env } from 'perigee:js/runtime/env.ts';

/** Makes fetch return a fixed response, and returns the list in which it records requests. */
function stub(body, init) {
  const requests = [];
  globalThis.fetch = async (url, request) => {
    requests.push({ url, ...request });
    return new Response(body, init);
  };
  return requests;
}

test('getEntry returns the ETag and the expiry', async () => {
  stub('[1]', { headers: { etag: '"1-2"', 'content-type': 'text/plain; perigee-expires=1800000000' } });
  assert.deepEqual(await env.STOCK.getEntry('a', 'json'), { value: [1], metadata: null, etag: '"1-2"', expiration: 1800000000 });
  assert.deepEqual(await env.STOCK.getWithMetadata('a'), { value: '[1]', metadata: null, cacheStatus: null });
  stub('', { status: 404 });
  assert.deepEqual(await env.STOCK.getEntry('a'), { value: null, metadata: null, etag: null });
});

test('add returns the sum', async () => {
  const requests = stub('5');
  assert.equal(await env.STOCK.add('a/b'), 5);
  await env.STOCK.add('n', -2, { expirationTtl: 1.5 });
  await assert.rejects(env.STOCK.add('n', 0.5), TypeError);
  await assert.rejects(env.STOCK.add('n', 1, { expirationTtl: 0 }), TypeError);
  assert.deepEqual(requests.map((r) => r.url), ['http://stock.state.internal/a%2Fb?add=1', 'http://stock.state.internal/n?add=-2&ttl=2s']);
});

test('a batch is one request', async () => {
  const requests = stub('{"results":[{},{},{"etag":"a"},{"etag":"b"},{"etag":"c","value":"0"},{},{"id":"m"}]}');
  const result = await env.STOCK.atomic()
    .check('a', '"1-2"')
    .check('b', null, { bucket: env.ORDERS })
    .put('a', '', { expirationTtl: 5, metadata: 1 })
    .put('b', Uint8Array.of(0, 255).subarray(1), { bucket: env.ORDERS })
    .add('n', 0, { expirationTtl: 60 })
    .delete('d')
    .send(env.JOBS, 'hi', { id: 'm', delaySeconds: 10 })
    .commit();
  assert.deepEqual(result, { ok: true, results: [{}, {}, { etag: 'a' }, { etag: 'b' }, { etag: 'c', sum: 0 }, {}, { id: 'm' }] });
  assert.deepEqual(requests.map((r) => `${r.method} ${r.url}`), ['POST http://stock.state.internal/?batch']);
  assert.deepEqual(JSON.parse(requests[0].body).operations, [
    { op: 'check', key: 'a', etag: '"1-2"' },
    { op: 'check', bucket: 'orders', key: 'b', etag: null },
    { op: 'put', key: 'a', value: '', type: 'text/plain; charset=utf-8; perigee-metadata="1"', ttl: '5s' },
    { op: 'put', bucket: 'orders', key: 'b', base64: '/w==', type: 'application/octet-stream' },
    { op: 'add', key: 'n', delta: 0, ttl: '60s' },
    { op: 'delete', key: 'd' },
    { op: 'send', queue: 'jobs', value: '"hi"', type: 'application/json', id: 'm', delay: '10s' },
  ]);
});

test('a message in a batch has the defaults of its binding', async () => {
  const requests = stub('{"results":[{},{}]}');
  await env.STOCK.atomic().send(env.LEGACY, [1]).send(env.LEGACY, 'hi', { contentType: 'text', delaySeconds: 0 }).commit();
  assert.deepEqual(JSON.parse(requests[0].body).operations, [
    { op: 'send', queue: 'legacy', value: '["Array",[1]]', type: 'application/vnd.perigee.clone+json', delay: '5s' },
    { op: 'send', queue: 'legacy', value: 'hi', type: 'text/plain; charset=utf-8' },
  ]);
});

test('only a failed check resolves with ok: false', async () => {
  const batch = env.STOCK.atomic().check('a', '*');
  stub('changed', { status: 412 });
  assert.deepEqual(await batch.commit(), { ok: false });
  stub('full', { status: 507 });
  await assert.rejects(batch.commit(), /507 full/);
});

test('an invalid operation throws and is not added', async () => {
  const requests = stub('');
  const batch = env.STOCK.atomic();
  assert.throws(() => batch.check('a', undefined), TypeError);
  assert.throws(() => batch.put('a', {}), TypeError);
  assert.throws(() => batch.put('a', new ReadableStream()), TypeError);
  assert.throws(() => batch.delete(''), TypeError);
  assert.throws(() => batch.delete('\ud800'), URIError);
  assert.throws(() => batch.delete('a', { bucket: env.MISSPELLED }), TypeError);
  assert.throws(() => batch.send('jobs', 1), TypeError);
  assert.deepEqual(await batch.commit(), { ok: true, results: [] });
  assert.deepEqual(requests, []);
});
