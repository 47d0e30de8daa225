import { Readable } from 'node:stream';
import { promisify } from 'node:util';
import zlib from 'node:zlib';
import { compressed } from './fixtures.js';
import { each, failures, hex, message, pattern, sum } from './helpers.js';

const formats = [['gzip', 'gunzip'], ['deflate', 'inflate'], ['deflateRaw', 'inflateRaw'], ['brotliCompress', 'brotliDecompress'], ['gzip', 'unzip'], ['deflate', 'unzip']];
const webFormats = [['gzip', 'gzip'], ['deflate', 'deflate'], ['deflateRaw', 'deflate-raw']];
const fixture = (name) => Buffer.from(compressed[name], 'base64');
const create = (name) => zlib[`create${name[0].toUpperCase()}${name.slice(1)}`]();
const through = (data, stream) => new Response(new Blob([data]).stream().pipeThrough(stream)).arrayBuffer();

export default {
  'data from zlib': () => formats.map(([pack, unpack]) => sum(zlib[`${unpack}Sync`](fixture(pack)))),
  'round trips': () => each(formats, ([pack, unpack]) => each([0, 200_000], async (n) => sum(await promisify(zlib[unpack])(await promisify(zlib[pack])(pattern(n)))))),
  streams: () => each(formats, async ([pack, unpack]) => {
    const parts = [[0, 1], [1, 700], [700]].map((range) => fixture(pack).subarray(...range));
    return sum(Buffer.concat(await Readable.from(parts).pipe(create(unpack)).pipe(create(pack)).pipe(create(unpack)).toArray()));
  }),
  flush: () => each(formats, async ([pack, unpack]) => {
    const writer = create(pack);
    const reader = writer.pipe(create(unpack))[Symbol.asyncIterator]();
    const received = [];
    for (const event of ['first event', 'second event']) {
      writer.write(event);
      writer.flush();
      received.push(String((await reader.next()).value));
    }
    return received;
  }),
  options: () => [
    [0, 1, 5, 6, 9].map((level) => hex(zlib.deflateSync('a', { level, windowBits: 10 }).subarray(0, 2))),
    [fixture('dictionary'), zlib.deflateSync(message, { dictionary: message })].map((data) => String(zlib.inflateSync(data, { dictionary: message }))),
    zlib.gunzipSync(fixture('gzip').subarray(0, -8), { finishFlush: zlib.constants.Z_SYNC_FLUSH }).length,
    String(zlib.gunzipSync(Buffer.concat([zlib.gzipSync('a'), zlib.gzipSync('b'), Buffer.alloc(3)]))),
    zlib.crc32('b', zlib.crc32('a')),
  ],
  errors: () => failures(
    'code',
    ...formats.map(([pack, unpack]) => () => zlib[`${unpack}Sync`](fixture(pack).subarray(0, -2))),
    ...formats.map(([pack, unpack]) => () => create(unpack).end(fixture(pack).subarray(0, 500)).toArray()),
    () => zlib.gunzipSync(message),
    () => zlib.gunzipSync(''),
    () => zlib.inflateSync(fixture('dictionary')),
    () => zlib.gunzipSync(Buffer.concat([fixture('gzip').subarray(0, -8), pattern(8)])),
    () => promisify(zlib.gunzip)(fixture('gzip'), { maxOutputLength: 1000 }),
    () => zlib.gzipSync('a', { level: 10 }),
  ),
  'web streams': () => each(webFormats, async ([name, format]) => {
    const own = await through(pattern(6_000_000), new CompressionStream(format));
    return each([own, fixture(name)], async (data) => sum(await through(data, new DecompressionStream(format))));
  }),
  'truncated web streams': () => each(webFormats, ([name, format]) => through(fixture(name).subarray(0, -2), new DecompressionStream(format)).catch(() => 'rejected')),
  async 'writing before reading'() {
    const { readable, writable } = new CompressionStream('gzip');
    const writer = writable.getWriter();
    await writer.write(message);
    await writer.close();
    return String(zlib.gunzipSync(await new Response(readable).arrayBuffer()));
  },
};
