import { bytes, outcomes, read } from './helpers.js';

const describe = (form) => Promise.all([...form].map(async ([name, v]) => [name, typeof v === 'string' ? v : [v.name, v.type, v.size, v instanceof File, v instanceof Blob, await v.text()]]));
const parse = (body, type = 'multipart/form-data; boundary="b"') => new Response(body, { headers: { 'content-type': type } }).formData().then(describe);

export default {
  async 'round trip'() {
    const form = new FormData();
    form.append('é"', 'ü\n🌍');
    form.append('empty', '');
    form.append('f', new File(['hello\r\n--'], 'ä; "b".txt', { type: 'text/plain' }));
    form.append('f', new Blob([]));
    form.append('g', new Blob(['x'], { type: 'a/b' }), 'named');
    return [await describe(form), await describe(await new Response(form).formData())];
  },
  async 'large binary files'() {
    const data = new Uint8Array(await new Blob(Array(1200).fill(Uint8Array.from({ length: 256 }, (_, i) => i))).arrayBuffer());
    const form = new FormData();
    for (const size of [130880, 131072, data.length]) form.append('f', new Blob([data.subarray(0, size)]));
    const files = (await new Response(form).formData()).getAll('f');
    return Promise.all(files.map(async (file) => [...new Uint8Array(await crypto.subtle.digest('SHA-1', await file.arrayBuffer()))]));
  },
  async 'boundaries at the edges of the search'() {
    const sizes = [4040, 4608, 37376, 97376].flatMap((edge) => Array.from({ length: 10 }, (_, i) => edge - 8 + i));
    const parts = sizes.map((size) => `--b\r\nContent-Disposition: form-data; name="f"\r\n\r\n${'\r\n-'.repeat(size).slice(0, size)}\r\n`);
    return (await parse(parts.join('') + '--b--\r\n')).map(([, value]) => value.length);
  },
  'an empty file input': () => parse('--b\r\ncontent-disposition: form-data; name="f"; filename=""\r\nCONTENT-TYPE: application/octet-stream\r\n\r\n\r\n--b--\r\n'),
  'invalid forms': () => outcomes(() => parse('--b\r\nContent-Disposition: form-data; name="a"\r\n\r\ncut'), () => parse(''), () => parse('a', 'text/plain'), () => parse('a', 'multipart/form-data')),
  urlencoded: () => parse('a=%C3%A9+x&b=&a=2&c=%ff&d', 'Application/X-WWW-Form-Urlencoded; charset=UTF-8'),
  async 'FormData methods'() {
    const form = new FormData();
    for (const [name, value] of [['a', 1], ['b', null], ['a', {}], ['c', 'x'], ['c', 'y'], ['é', undefined]]) form.append(name, value);
    form.set('a', 'only');
    form.delete('c');
    const seen = [];
    form.forEach((value, name) => seen.push(name, value));
    const file = new File(['a'], 'a', { lastModified: 1e12, type: 'a/b' });
    form.set('f', file);
    form.set('g', file, 'renamed');
    return [seen, form.get('none'), form.has('é'), form.getAll('a'), [...form.keys()], form.get('f') === file, form.get('g').lastModified, await describe(form)];
  },
  async Blob() {
    const blob = new Blob(['é', bytes('abc').subarray(1), new DataView(bytes('xy').buffer), new Blob(['z']), 1, Uint16Array.of(0x4142), ['p', 'q']], { type: 'Text/Plain' });
    return [blob.size, blob.type, await blob.text(), await blob.slice(-3).text(), await blob.slice(1, 3).text(), blob.slice(5, 2).size, blob.slice(undefined, 2).size, blob.slice(2, undefined).size, blob.slice(0, 1, 'A/b').type, await read(blob.stream()), await new Blob().text(), (await new Blob().bytes()).length];
  },
  File: () => [new File([], 'a/b', { lastModified: 1e12 }).lastModified, new File([], 'a/b').name, Math.abs(new File([], '').lastModified - Date.now()) < 60000, new File(['a'], 'a', { type: undefined }).type],
  'the type of blob()': async () => (await new Response('a', { headers: { 'content-type': 'Text/HTML; charset=UTF-8' } }).blob()).type,
};
