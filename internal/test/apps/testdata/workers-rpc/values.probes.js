import { DurableObject, env } from 'cloudflare:workers';

export class Thing extends DurableObject {
  /** @type {unknown[]} */
  log = [];

  /** @param {unknown} value */
  same(value) { return value; }
  /** @param {Uint8Array | Blob | string} value */
  record(value) { return this.log.push(value.length ?? value.size) && this.log; }
  /** @param {string} name */
  other(name) { return this.env.THINGS.getByName(name); }
  /** @param {{ who(): Promise<string> }} stub */
  async ask(stub) { return await stub.who(); }
  async storeBlob() {
    await this.ctx.storage.put('b', { file: new Blob(['é'], { type: 'text/x' }) });
    const { file } = await this.ctx.storage.get('b');
    return [file.type, await file.text()];
  }
  who() { return this.ctx.id.name; }
  /** @param {Request} request */
  async fetch(request) { return new Response(`${this.who()} ${await request.text()}`); }
}

const MiB = 1 << 20;
const thing = () => env.THINGS.get(env.THINGS.newUniqueId());

/** @param {number} length */
const marked = (length) => new Uint8Array(length).fill(1, 0, 1).fill(2, -1);
/** @param {Uint8Array} bytes */
const summary = (bytes) => [bytes.length, bytes[0], bytes[1], bytes.at(-1)];
/** @param {Promise<unknown>} call */
const failure = (call) => call.then(() => 'no error', (error) => [error.name, /32 ?MiB/.test(error.message)]);

export default {
  async blobs() {
    const [blob, again, empty] = await thing().same(((b) => [b, b, new Blob([])])(new Blob(['abé'], { type: 'text/x' })));
    const large = await thing().same(new Blob([marked(10 * MiB)]));
    return [blob instanceof Blob, blob === again, blob.type, await blob.text(), empty.size, summary(new Uint8Array(await large.arrayBuffer()))];
  },
  'a stored blob': () => thing().storeBlob(),
  async 'stubs of objects'() {
    const stub = await thing().other('a');
    const response = await stub.fetch('http://a.test/', { method: 'POST', body: 'text' });
    return [await stub.who(), await response.text(), await thing().other('b').who(), await thing().ask(env.THINGS.getByName('c')), await thing().ask(stub)];
  },
  'bytes near the limit': async () => summary(await thing().same(marked(32 * MiB - 1024))),
  'the most bytes that travel as text': async () => summary(await thing().same(marked(24 * MiB - 1024))),
  'bytes that stay in the JSON': async () => summary((await thing().same([marked(4 * MiB)]))[0]),
  async 'several large values'() {
    const [a, b, c, d] = await thing().same([marked(5), marked(9 * MiB).buffer, new Uint16Array(0), marked(10 * MiB)]);
    return [summary(a), summary(new Uint8Array(b)), c.constructor.name, summary(d)];
  },
  async 'long texts'() {
    const text = 'a' + '😀'.repeat(2.25 * MiB);
    return (await thing().same({ text })).text === text;
  },
  async 'texts with escapes'() {
    const text = '"\\\né'.repeat(MiB + 1);
    const [first, bytes, second] = await thing().same([text, marked(100), text]);
    return [first === text, summary(bytes), second === text];
  },
  'a text that exceeds the limit with escapes': () => thing().record('\0'.repeat(6 * MiB)),
  'a text of 20 MiB': () => thing().record('x'.repeat(20 * MiB)),
  async 'large calls keep their order'() {
    const stub = thing();
    return (await Promise.all([stub.record(marked(20 * MiB)), stub.record(new Blob(['ab'])), stub.record('c')]))[2];
  },
  'beyond the limit': () => failure(thing().record(marked(33 * MiB))),
};
