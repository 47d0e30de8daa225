const url = (name) => `https://example.com/${name}`;
const fresh = { 'cache-control': 'max-age=600' };
const describe = async (r) => r && [r.status, r.headers.get('x-a'), r.headers.get('set-cookie'), r.headers.get('content-range'), await r.text()];

async function roundTrip(name, init, headers) {
  await caches.default.put(url(name), new Response('0123456789', init));
  return describe(await caches.default.match(new Request(url(name), { headers })));
}

export default {
  put: () => roundTrip('kept', { headers: { ...fresh, 'x-a': 'b' } }),
  'match in a later request': async () => [await describe(await caches.default.match(url('kept'))), await caches.default.match(url('kept?q'))],
  'named caches are separate': async () => describe(await (await caches.open('other')).match(url('kept'))),
  async ignoreMethod() {
    const post = new Request(url('kept'), { method: 'POST' });
    return [await caches.default.match(post), await describe(await caches.default.match(post, { ignoreMethod: true }))];
  },
  delete: async () => [await caches.default.delete(url('kept')), await caches.default.delete(url('kept'))],
  'cache-control': () =>
    Promise.all(['no-store', 'private, max-age=600', 'max-age=0', 'max-age=0, s-maxage=600', 'public'].map((value, i) => roundTrip(i, { headers: { 'cache-control': value } }))),
  cookies: async () => [
    await roundTrip('cookie', { headers: { ...fresh, 'set-cookie': 'a=1' } }),
    await roundTrip('stripped', { headers: { 'cache-control': 'max-age=600, private=set-cookie', 'set-cookie': 'a=1' } }),
  ],
  'status 404': () => roundTrip('missing', { status: 404, headers: fresh }),
  etag: () => roundTrip('etag', { headers: { ...fresh, etag: '"1"' } }, { 'if-none-match': 'W/"1"' }),
  range: () => Promise.all(['2-4', '-3', '8-'].map((range) => roundTrip(range, { headers: fresh }, { range: `bytes=${range}` }))),
  errors: () => Promise.all([{ status: 206 }, { headers: { vary: '*' } }].map((init) => roundTrip('error', init).catch(String))),
};
