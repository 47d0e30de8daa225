import { env } from 'cloudflare:workers';

const kv = env.USER_DATA;
const outcome = (promise) => promise.then(() => 'ok', String);

export default {
  async 'value types'() {
    await kv.put('text', '{"é":1}');
    await kv.put('view', Uint8Array.of(0, 255, 1, 2).subarray(1, 3));
    await kv.put('stream', new Blob(['streamed']).stream());
    await kv.put('number', 7);
    await kv.put('empty', '');
    const bytes = [...new Uint8Array(await kv.get('view', 'arrayBuffer'))];
    const streamed = await new Response(await kv.get('stream', 'stream')).text();
    return [await kv.get('text'), await kv.get('text', { type: 'json', cacheTtl: 60 }), bytes, streamed, await kv.get('number'), await kv.get('empty'), await kv.get('none', 'json')];
  },
  async 'byte order mark'() {
    await kv.put('bom', '\ufeffa');
    return [(await kv.get('bom')).length, (await kv.getWithMetadata('bom')).value.length];
  },
  async 'metadata and expiry'() {
    await kv.put('meta', 'v', { metadata: { text: 'é"; (x)' }, expiration: 2_100_000_000 });
    const first = [await kv.getWithMetadata('meta'), await kv.list({ prefix: 'meta' })];
    await kv.put('meta', 'w');
    return [first, await kv.getWithMetadata('meta'), await kv.list({ prefix: 'meta' }), await kv.getWithMetadata('none')];
  },
  async expirationTtl() {
    await kv.put('ttl', 'v', { expirationTtl: 7200 });
    return Math.round(((await kv.list({ prefix: 'ttl' })).keys[0].expiration - Date.now() / 1000) / 3600);
  },
  async 'unusual keys and pages'() {
    const names = ['z', 'a/../b', 'a//', '%2e%2e', '?#;+ &', '😀', '\uffee', 'A', 'a|b/c', '\n'].map((name) => `/p ${name}`);
    await Promise.all(names.map((name) => kv.put(name, name)));
    await kv.delete('/p z');
    await kv.delete('none');
    const pages = [];
    for (let page = {}; !page.list_complete; ) {
      page = await kv.list({ prefix: '/p ', limit: 3, cursor: page.cursor });
      pages.push(page.keys);
    }
    return [pages, await Promise.all(names.map((name) => kv.get(name)))];
  },
  async bulk() {
    const keys = Array.from({ length: 40 }, (_, i) => `bulk${i}`);
    await Promise.all(keys.slice(1).map((key, i) => kv.put(key, `[${i}]`, { metadata: { i } })));
    return [[...(await kv.get(keys, 'json'))], [...(await kv.getWithMetadata(keys.slice(0, 2)))]];
  },
  async 'large value'() {
    await kv.put('large', 'x'.repeat(3 << 20));
    return (await kv.get('large')).length;
  },
  'invalid keys': () => Promise.all([kv.get(''), kv.get('..'), kv.put('é'.repeat(257), '')].map(outcome)),
  'invalid options': () =>
    Promise.all([kv.put('k', {}), kv.put('k', '', { expirationTtl: 5 }), kv.put('k', '', { metadata: 'x'.repeat(1024) }), kv.list({ limit: 1001 }), kv.get('text', 'blob')].map(outcome)),
};
