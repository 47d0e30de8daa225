import { env } from 'cloudflare:workers';

const files = env.FILES;
// The messages differ. R2's error code is at their end.
const outcome = async (call) => {
  try {
    return await call();
  } catch (error) {
    return [error.name, /\((\d+)\)$/.exec(error.message)?.[1]];
  }
};
const sorted = (object) => object && Object.entries(object).filter(([, value]) => value !== undefined).sort();
const describe = (o) => o && [o.key, o.size, o.etag, o.httpEtag, typeof o.version, o.uploaded instanceof Date, sorted(o.httpMetadata), sorted(o.customMetadata), sorted(o.checksums.toJSON()), sorted(o.range), 'body' in o];
const read = async (key, options) => {
  const o = await files.get(key, options);
  return o && [o.range.offset, o.range.length, o.body ? await o.text() : 'no body'];
};
const each = async (list, call) => {
  const results = [];
  for (const item of list) results.push(await outcome(() => call(item)));
  return results;
};

export default {
  async 'values and bodies'() {
    const values = ['zoë', '', null, Uint8Array.of(1, 2, 3).subarray(1), new ArrayBuffer(2), new Blob(['b'], { type: 'a/b' }), new Response('stream').body];
    const stored = await each(values, async (value) => [describe(await files.put('v', value)), [...(await (await files.get('v')).bytes())]]);
    await files.put('v', '{"a":1}', { httpMetadata: { contentType: 'application/json' } });
    const o = await files.get('v');
    return [
      stored, describe(o), o.bodyUsed, await o.json(), o.bodyUsed, await outcome(() => o.text()), (await (await files.get('v')).blob()).type,
      describe(await files.head('v')), await files.head('missing'), await files.get('missing'), await outcome(() => files.put('v', { a: 1 })),
    ];
  },
  async 'metadata'() {
    const httpMetadata = { contentType: 'a/b', contentLanguage: 'de', contentDisposition: 'inline', contentEncoding: 'gzip', cacheControl: 'no-store', cacheExpiry: new Date(2e12) };
    await files.put('m', 'not gzip', { httpMetadata, customMetadata: { Owner: 'zoë ☕', n: 1 } });
    const o = await files.get('m');
    const headers = new Headers();
    o.writeHttpMetadata(headers);
    return [describe(o), await o.text(), [...headers], describe(await files.put('m2', '', { httpMetadata: headers })), await each([9000, 50000], (size) => files.put('m', '', { customMetadata: { a: 'x'.repeat(size) } }))];
  },
  async 'checksums'() {
    const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode('x'));
    const options = [{ sha256: digest }, { md5: '9DD4E461268C8034F5C8564E155C67A6' }, { sha1: '0'.repeat(40) }, { sha256: digest, md5: '0'.repeat(32) }];
    return [await each(options, async (o) => describe(await files.put('sum', 'x', o))), (await files.head('sum')).checksums.md5.byteLength];
  },
  async 'ranges'() {
    await files.put('r', '0123456789');
    const ranges = [{}, { offset: 3 }, { length: 2 }, { offset: 8, length: 9 }, { suffix: 3 }, { suffix: 99 }, { offset: 11 }, { length: 0 }, { suffix: 0 }, { offset: -1 }, { offset: 1, suffix: 1 }];
    const headers = ['bytes=2-4', 'bytes=7-', 'bytes=-2', 'bytes=5-99', 'bytes=0-1,4-5', 'bytes=99-', 'lines=1-2'].map((range) => new Headers({ range }));
    return each([...ranges, ...headers, new Headers()], (range) => read('r', { range }));
  },
  async 'conditions'() {
    const { etag, httpEtag } = await files.put('c', 'one');
    const [past, future] = [new Date(1e12), new Date(4e12)];
    const conditions = [
      { etagMatches: etag }, { etagMatches: 'x' }, { etagMatches: '*' }, { etagMatches: httpEtag }, { etagDoesNotMatch: etag }, { etagDoesNotMatch: 'x' }, { etagDoesNotMatch: '*' },
      { uploadedBefore: past }, { uploadedBefore: future }, { uploadedAfter: past }, { uploadedAfter: future, secondsGranularity: true },
      { etagMatches: etag, uploadedBefore: past }, { etagDoesNotMatch: 'x', uploadedAfter: future },
      ...[{ 'if-match': `"x", ${httpEtag}` }, { 'if-match': `W/${httpEtag}` }, { 'if-none-match': `W/${httpEtag}` }, { 'if-modified-since': future.toUTCString() }].map((h) => new Headers(h)),
    ];
    return each(conditions, async (onlyIf) => {
      await files.delete('absent');
      return [await read('c', { onlyIf }), !!(await files.put('c', 'one', { onlyIf })), !!(await files.put('absent', '', { onlyIf }))];
    });
  },
  async 'listing'() {
    for (const key of ['l/a', 'l/b/1', 'l/b/2', 'l/c--d', 'l/ä', 'l/../x', 'l//y']) await files.put(key, key, { customMetadata: { key }, httpMetadata: { contentType: 'a/b' } });
    const pages = async (options) => {
      const all = [];
      for (let page = { truncated: true }; page.truncated; ) {
        page = await files.list({ ...options, cursor: page.cursor });
        all.push([page.objects.map((o) => o.key), page.delimitedPrefixes, page.truncated, typeof page.cursor]);
      }
      return all;
    };
    const options = [{}, { limit: 3 }, { delimiter: '/' }, { delimiter: '/', limit: 2 }, { delimiter: '--' }, { startAfter: 'l/b/1' }, { limit: 0 }, { limit: 1001 }];
    const first = async (include) => describe((await files.list({ prefix: 'l/a', include })).objects[0]);
    const listed = [await each(options, (o) => pages({ prefix: 'l/', ...o })), await each([undefined, ['customMetadata'], ['httpMetadata']], first)];
    await files.delete(['l/a', 'l/none', 'l/ä']);
    return [listed, await pages({ prefix: 'l/' }), await outcome(() => files.put('k'.repeat(1025), ''))];
  },
  async 'multipart uploads'() {
    const upload = await files.createMultipartUpload('film', { customMetadata: { a: 'b' } });
    const resumed = files.resumeMultipartUpload(upload.key, upload.uploadId);
    const [small, last] = [await upload.uploadPart(1, 'small'), await resumed.uploadPart(2, 'end')];
    const refused = await each([[small, last], [{ partNumber: 3, etag: last.etag }]], (parts) => upload.complete(parts));
    const first = await upload.uploadPart(1, new Uint8Array(5 << 20));
    const aborted = await files.createMultipartUpload('other');
    await aborted.abort();
    return [
      refused, await outcome(() => upload.uploadPart(0, '')), await files.head('film'), describe(await resumed.complete([first, last])),
      await read('film', { range: { suffix: 4 } }), await outcome(() => upload.uploadPart(3, '')), await outcome(() => aborted.uploadPart(1, '')),
    ];
  },
  async 'a failed stream stores nothing'() {
    const { readable, writable } = new FixedLengthStream(10);
    const put = files.put('broken', readable).then(() => 'stored', () => 'failed');
    const writer = writable.getWriter();
    await writer.write(new Uint8Array(5));
    await writer.abort(new Error('gone'));
    return [await put, await files.head('broken')];
  },
};
