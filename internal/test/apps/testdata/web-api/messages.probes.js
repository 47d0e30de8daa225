import { bytes, outcomes, read, streamOf } from './helpers.js';

const url = 'https://example.com/';
const post = (body, init) => new Request(url, { method: 'POST', body, duplex: 'half', ...init });

export default {
  'header order and combination': () => [...new Headers([['B', ' 1\t'], ['a', ''], ['b', 2], ['set-cookie', 'x=1'], ['Set-Cookie', 'y=2'], ['cookie', 'a'], ['cookie', 'b']])],
  'cookies stay separate'() {
    const headers = new Headers(new Headers([['set-cookie', 'a=1, 2'], ['set-cookie', 'b=2']]));
    const before = [headers.getSetCookie(), headers.get('set-cookie'), [...headers.keys()]];
    headers.set('set-cookie', 'c=3');
    return [before, [...headers.values()]];
  },
  'invalid headers': () => outcomes(...[{ 'a b': '' }, { a: 'x\r\ny: 1' }, { a: '\0' }, { 'a\n': '' }, [['a']], ['ab'], 'a', null].map((init) => () => [...new Headers(init)])),
  'request defaults': () => ['url', 'method', 'redirect', 'cache', 'credentials', 'mode', 'integrity', 'keepalive', 'body', 'bodyUsed'].map((key) => new Request('https://EXAMPLE.com/a/../é#x')[key]),
  'invalid requests': () => outcomes(...[{ body: 'a' }, { method: 'a b' }, { redirect: 'no' }, { signal: 1 }, { method: 'post' }].map((init) => () => new Request(url, init).method)),
  async 'a new request takes the body'() {
    const first = post('a', { headers: { x: '1' } });
    const second = new Request(first, { headers: { y: '2' } });
    return [first.bodyUsed, [...second.headers], await second.text(), await outcomes(() => new Request(first))];
  },
  'a request as options': () => new Request(url + 'other', post(streamOf('a', 'b'))).text(),
  async clones() {
    const first = post(streamOf('a', 'b'));
    const second = first.clone();
    second.headers.set('x', '1');
    return [await second.clone().text(), await read(first.body), await second.text(), first.headers.has('x'), await outcomes(() => first.clone())];
  },
  'media types': () => ['a', bytes('a'), new URLSearchParams('a=1'), new Blob([], { type: 'A/b' }), 1, {}, null].map((body) => new Response(body).headers.get('content-type')),
  'invalid responses': () => outcomes(() => new Response('', { status: 99 }), () => new Response('a', { status: 204 }), () => Response.json(undefined), () => Response.redirect(url, 200), () => Response.redirect(url).headers.set('a', '1')),
  'static constructors': () => [Response.error(), Response.redirect(url + 'é'), Response.json(1, { status: 201 })].map((r) => [r.status, r.ok, r.type, r.statusText, [...r.headers]]),
  'text decoding': () => Promise.all([Uint8Array.of(0x63, 0xe9), bytes('\ufeffa'), 'a\0b', '\ud800', null].map(read)),
  async 'bytes are copied'() {
    const data = bytes('abcd');
    const response = new Response(data.subarray(1, 3));
    data.fill(0);
    (await response.clone().bytes()).fill(0);
    return [...new Uint8Array(await response.arrayBuffer())];
  },
  async bodyUsed() {
    const results = [];
    for (const response of [new Response('a'), new Response(streamOf('a'))]) {
      const reader = response.body.getReader();
      results.push(response.bodyUsed, await outcomes(() => response.text()));
      await reader.read();
      reader.releaseLock();
      results.push(response.bodyUsed, await outcomes(() => response.text()));
    }
    return results;
  },
  'an async generator as body': () => read((async function* () { yield bytes('a'); yield bytes('b'); })()),
  subclasses: () => [[Request, url], [Response], [Headers], [URL, url], [URLSearchParams], [Blob], [File, [], 'a'], [FormData], [Event, 'a'], [CustomEvent, 'a'], [EventTarget], [AbortController], [DOMException], [TextDecoder], [TransformStream]].map(([Base, ...args]) => {
    const object = new (class extends Base { extra() {} })(...args);
    return [Base.name, typeof object.extra, object instanceof Base, Object.prototype.toString.call(object)];
  }),
};
