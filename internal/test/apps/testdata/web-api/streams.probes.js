import { bytes, outcomes, read, streamOf, text } from './helpers.js';

const big = async (env) => (await fetch(`${env.MOCK}/big?n=100000`)).body;

export default {
  'async iteration': async ({ env }) => (await Array.fromAsync(await big(env))).reduce((sum, chunk) => sum + chunk.length, 0),
  'tee and transform': async ({ env }) => Promise.all((await big(env)).tee().map(async (branch) => (await read(branch.pipeThrough(new TransformStream()))).length)),
  async 'BYOB reader'() {
    const reader = new Response('abc').body.getReader({ mode: 'byob' });
    const next = async () => text((await reader.read(new Uint8Array(2))).value);
    return [await next(), await next(), await next()];
  },
  'split characters': async () => [
    await read(ReadableStream.from(['\ud83c', '\udf0d', '\ud83c']).pipeThrough(new TextEncoderStream())),
    await Array.fromAsync(ReadableStream.from([...bytes('é🌍')].map((byte) => Uint8Array.of(byte))).pipeThrough(new TextDecoderStream())),
  ],
  errors: () => outcomes(
    () => read(new ReadableStream({ pull: (controller) => controller.error(new RangeError()) })),
    () => read(ReadableStream.from([1])),
    () => new ReadableStream().pipeTo(new WritableStream(), { signal: AbortSignal.timeout(5) }),
  ),
  async 'a body is an ordinary stream'() {
    const response = new Response('a');
    const { body } = response;
    body.extra = 1;
    const readable = streamOf().pipeThrough({ writable: new WritableStream(), readable: body });
    const reader = ReadableStream.prototype.getReader.call(readable);
    return [body === response.body, body instanceof ReadableStream, String(body), body.extra, body.locked, text((await reader.read()).value), response.bodyUsed];
  },
  compression: () => read(streamOf('a', 'b').pipeThrough(new CompressionStream('gzip')).pipeThrough(new DecompressionStream('gzip'))),
};
