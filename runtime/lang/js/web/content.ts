// The body of a request or a response (https://fetch.spec.whatwg.org/#concept-body).
import { isBytes, viewOf } from '../host.ts';
import { asyncContext, runInFrame, type Frame } from '../runtime/async-context.ts';
import { inheritNothing } from './define.ts';
import { encodeMultipart } from './multipart.ts';
import { isSource, iterableSource, streamSource, tee, toSource, toStream, type Payload } from './source.ts';

/** Messages that are given the same stream share its Content, so a body that is passed on unread bypasses the stream. */
const owners = new WeakMap<ReadableStream, Content>();

/** The lengths that streams have declared, as the readable side of a FixedLengthStream does. */
export const streamLengths = new WeakMap<ReadableStream, number>();

export class Content {
  /** Undefined if the program supplied a stream. */
  declare private payload: Payload | undefined;
  declare private exposed: ReadableStream | undefined;
  /** The value of `body`. */
  declare private facade: ReadableStream | undefined;
  declare private taken: boolean;
  /** The async context in which a supplied stream is read. */
  declare private frame: Frame;

  constructor(payload: Payload | undefined, stream?: ReadableStream) {
    this.payload = payload;
    this.exposed = stream;
    this.taken = false;
    this.frame = asyncContext.frame;
  }

  get used(): boolean {
    // web-streams-polyfill has no public way to tell whether a stream was read.
    return this.taken || (this.exposed as { _disturbed?: boolean } | undefined)?._disturbed === true;
  }

  /** Middleware reads `body` only to pass it to a new Response, so the stream is created when it is first used. */
  get stream(): ReadableStream {
    if (this.facade) return this.facade;
    this.facade = this.exposed ?? lazyStream(this);
    owners.set(this.facade, this);
    return this.facade;
  }

  open(): ReadableStream {
    if (!this.exposed) {
      this.exposed = toStream(() => {
        this.taken = true;
        return toSource(this.payload!);
      });
      if (this.taken) this.exposed.getReader();
    }
    return this.exposed;
  }

  assertUsable(): void {
    if (this.used || this.exposed?.locked) throw new TypeError('Body has already been used: call clone() first to read it twice');
  }

  /** Marks the body as used and returns its content. */
  take(): Payload {
    if (this.taken || this.exposed) this.assertUsable();
    this.taken = true;
    const { payload, exposed, frame } = this;
    if (payload !== undefined) {
      this.payload = '';
      exposed?.getReader();
      return payload;
    }
    const source = streamSource(exposed!, streamLengths.get(exposed!));
    return frame ? { ...source, read: () => runInFrame(frame, source.read, source, []) } : source;
  }

  /** Uses the body up and returns two copies. */
  split(): [Content, Content] {
    const payload = this.take();
    const copies = isSource(payload) ? tee(payload) : [payload, payload];
    return [new Content(copies[0]), new Content(copies[1])];
  }
}

inheritNothing(Content);

type Shell = { content: Content };

const forwardToStream: ProxyHandler<Shell> = {
  getPrototypeOf: () => ReadableStream.prototype,
  get: (shell, key) => Reflect.get(shell.content.open(), key),
  set: (shell, key, value) => Reflect.set(shell.content.open(), key, value),
  has: (shell, key) => key in shell.content.open(),
  ownKeys: (shell) => Reflect.ownKeys(shell.content.open()),
  getOwnPropertyDescriptor: (shell, key) => Reflect.getOwnPropertyDescriptor(shell.content.open(), key),
  // A proxy may only report a property as non-configurable if its target has it too.
  defineProperty: (shell, key, property) => Reflect.defineProperty(shell.content.open(), key, property) && Reflect.defineProperty(shell, key, property),
};

function lazyStream(content: Content): ReadableStream {
  return new Proxy({ content }, forwardToStream) as unknown as ReadableStream;
}

export const textType = 'text/plain;charset=UTF-8';

/** Converts a BodyInit, and adds its media type to headers that have none. */
export function extractContent(body: unknown, headers: Map<string, string>): Content {
  let payload: Payload;
  let type = '';
  if (typeof body !== 'object') {
    payload = `${body}`;
    type = textType;
  } else if (body instanceof ReadableStream) {
    const content = owners.get(body) ?? new Content(undefined, body);
    content.assertUsable();
    owners.set(body, content);
    return content;
  } else if (isBytes(body)) {
    payload = new Uint8Array(viewOf(body));
  } else if (body instanceof Blob) {
    payload = body;
    type = body.type;
  } else if (body instanceof FormData) {
    [payload, type] = encodeMultipart(body);
  } else if (typeof (body as ReadableStream).getReader === 'function') { // from a package with its own streams
    payload = streamSource(body as ReadableStream);
  } else if (Symbol.asyncIterator in body!) {
    payload = iterableSource(body as AsyncIterable<unknown>);
  } else {
    payload = `${body}`;
    type = body instanceof URLSearchParams ? 'application/x-www-form-urlencoded;charset=UTF-8' : textType;
  }
  if (type && !headers.has('content-type')) headers.set('content-type', type);
  return new Content(payload);
}
