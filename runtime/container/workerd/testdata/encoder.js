// Observes TextEncoder before and after host/encoder.js has replaced its method.
import assert from 'node:assert';

const { prototype } = TextEncoder;
const encoder = new TextEncoder();

const texts = ['', 'a', '\0', '\x7f', '\x80', 'café', '€', '\ud83d', 'x😀', `${'y'.repeat(63)}é`, 'y'.repeat(64), 'y'.repeat(65)];
const otherArguments = [undefined, null, 7, 7n, Symbol(), ['a'], Object('a'), { toString: () => 'z' }, Object.create(null)];
const receivers = [undefined, null, 'a', {}, prototype, Object.create(prototype), Object.create(encoder), new Proxy(encoder, {}),
  new TextDecoder(), new TextEncoder(), new (class extends TextEncoder {})()];

/** @param {Uint8Array} bytes */
const describe = (bytes) => [Object.getPrototypeOf(bytes) === Uint8Array.prototype, bytes.byteOffset, bytes.buffer.byteLength, bytes.buffer.resizable, [...bytes]];

/** These see the memory behind a result. @type {((bytes: Uint8Array) => unknown)[]} */
const uses = [
  describe,
  (bytes) => [new Uint8Array(bytes.buffer).fill(1), bytes],
  (bytes) => [bytes.buffer.transfer(), bytes.length],
  (bytes) => [structuredClone(bytes, { transfer: [bytes.buffer] }), bytes.length],
  (bytes) => new Response(bytes).text(),
  (bytes) => crypto.subtle.digest('SHA-256', bytes),
  (bytes) => [encoder.encodeInto('xyz', bytes), bytes],
  (bytes) => Buffer.from(bytes.buffer).toString('hex'),
  async (bytes) => [await new Response(new ReadableStream({ type: 'bytes', start: (c) => (c.enqueue(bytes), c.close()) })).text(), bytes.length],
  async (bytes) => [await new Response('read').body.getReader({ mode: 'byob' }).read(bytes), bytes.length],
];

/** @param {() => unknown} action */
async function outcome(action) {
  try {
    return await action();
  } catch (error) {
    return `${error.name}: ${error.message}`;
  }
}

async function observe() {
  const { value: encode, ...attributes } = Object.getOwnPropertyDescriptor(prototype, 'encode');
  const actions = [
    () => [attributes, Object.getOwnPropertyDescriptors(encode), Reflect.ownKeys(prototype)],
    () => new encode('a'),
    () => [encoder.encode(), encoder.encode('a', 'b'), encoder.encode('').buffer === encoder.encode('').buffer],
    ...otherArguments.map((value) => () => describe(encoder.encode(value))),
    ...texts.flatMap((text) => uses.map((use) => () => use(encoder.encode(text)))),
    // The second call with a receiver may take the shortcut.
    ...receivers.flatMap((receiver) => Array(2).fill(() => describe(encode.call(receiver, 'a')))),
  ];

  const outcomes = [];
  for (const action of actions) outcomes.push(await outcome(action));
  return outcomes;
}

export default {
  async test() {
    const expected = await observe();

    let nativeCalls = 0;
    prototype.encode = new Proxy(prototype.encode, { apply: (...call) => (nativeCalls++, Reflect.apply(...call)) });
    await import('./encoder.js');
    (await observe()).forEach((got, i) => assert.deepStrictEqual(got, expected[i]));
    assert.match(`${prototype.encode}`, /\[native code\]/); // workerd's own method shows its source in later releases

    nativeCalls = 0;
    for (let i = 0; i < 10; i++) encoder.encode('<li>');
    assert.strictEqual(nativeCalls, 1, 'only the first call with a receiver needs workerd');
  },
};
