// Web APIs that the engine lacks.

Object.defineProperty(Request.prototype, 'signal', { get: () => new AbortController().signal, configurable: true }); // the engine's getter crashes

Object.assign(globalThis, {
  global: globalThis,
  navigator: { userAgent: 'Perigee' },
  reportError: (e: unknown) => console.error(e),
  WebSocket: function WebSocket() {
    throw new TypeError('WebSocket is not supported: use fetch and server-sent events');
  },
  TextEncoderStream: class extends TransformStream<string, Uint8Array> {
    encoding = 'utf-8';
    constructor() {
      const encoder = new TextEncoder();
      super({ transform: (text, to) => to.enqueue(encoder.encode(text)) });
    }
  },
  TextDecoderStream: class extends TransformStream<Uint8Array, string> {
    encoding: string;
    constructor(label?: string, options?: TextDecoderOptions) {
      const decoder = new TextDecoder(label, options);
      const put = (text: string, to: TransformStreamDefaultController) => void (text && to.enqueue(text));
      super({ transform: (bytes, to) => put(decoder.decode(bytes, { stream: true }), to), flush: (to) => put(decoder.decode(), to) });
      this.encoding = decoder.encoding;
    }
  },
});

// Both responses get a branch of the body.
Response.prototype.clone ??= function (this: Response) {
  if (!this.body) return new Response(null, this);
  const [mine, theirs] = this.body.tee();
  const branch = new Response(mine, this);
  for (const name of ['body', 'bodyUsed'] as const) Object.defineProperty(this, name, { get: () => branch[name], configurable: true });
  for (const name of ['arrayBuffer', 'blob', 'formData', 'json', 'text', 'clone'] as const) {
    Object.defineProperty(this, name, { value: () => branch[name](), configurable: true });
  }
  return new Response(theirs, this);
};
