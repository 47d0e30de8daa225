// Sources are the runtime's internal byte streams. They cost a fraction of a ReadableStream, which is only created when
// a program asks for one.
import { decodeText, isBytes, viewOf } from '../host.ts';
import { unfollowed } from '../runtime/async-context.ts';
import { EngineStream } from '../runtime/engine.ts';

export type Bytes = Uint8Array<ArrayBuffer>;

export interface Source {
  /** The total number of bytes, if it is known. */
  readonly length?: number;
  /** Whether each chunk is a new buffer that the reader may detach. Otherwise the reader must not modify it. */
  readonly givesChunks?: boolean;
  /** Whether it is the body of the current request, and the node has http.forward. */
  readonly hostCanForward?: boolean;
  /** Returns the next chunk, or null at the end. Calls must not overlap. With toEnd, the caller collects all chunks, so they may be large. */
  read(toEnd?: boolean): Promise<Bytes | null>;
  cancel(reason?: unknown): void;
  /** Is a cheaper way to read a short content as text. With null, read has to be used instead. */
  text?(): string | null | Promise<string | null>;
  /** Takes the first message of an RPC session if it is a text that is available at once, and otherwise returns null. */
  firstMessage?(): string | null;
  /** Responds to such a session with a short text as the only message, if the host can. The handler's promise must resolve with the result. */
  answerWith?(text: string): Response | undefined;
}

/** The content of a message. All forms except a Source can be sent more than once. */
export type Payload = string | Bytes | Blob | Source;

export const encoder = new TextEncoder();
export const decoder = new TextDecoder();
export const ignore = (): void => {};

export function isSource(payload: Payload | null): payload is Source {
  return typeof payload === 'object' && payload !== null && 'read' in payload;
}

export function toSource(payload: Payload): Source {
  if (isSource(payload)) return payload;
  let rest: Bytes | Blob | null = typeof payload === 'string' ? encoder.encode(payload) : payload;
  return {
    length: rest instanceof Blob ? rest.size : rest.length,
    givesChunks: rest instanceof Blob,
    async read() {
      const all = rest;
      rest = null;
      return all instanceof Blob ? new Uint8Array(await all.arrayBuffer()) : all;
    },
    cancel: ignore,
  };
}

/** Strings are accepted because Node.js servers accept them in response streams. */
function chunkBytes(chunk: unknown): Bytes {
  if (isBytes(chunk)) return viewOf(chunk) as Bytes;
  if (typeof chunk === 'string') return encoder.encode(chunk);
  throw new TypeError('a body stream must produce Uint8Array chunks');
}

/** Locks a stream and reads from it. */
export function streamSource(stream: ReadableStream, length?: number): Source {
  const reader = stream.getReader();
  return {
    length,
    read: () => reader.read().then((result) => (result.done ? null : chunkBytes(result.value))),
    cancel: (reason) => void reader.cancel(reason).catch(ignore),
  };
}

export function iterableSource(iterable: AsyncIterable<unknown>): Source {
  const iterator = iterable[Symbol.asyncIterator]();
  return {
    async read() {
      const result = await iterator.next();
      return result.done ? null : chunkBytes(result.value);
    },
    cancel: () => void Promise.resolve(iterator.return?.()).catch(ignore),
  };
}

/** Returns a byte stream that opens its source when it is first read or canceled. */
export function toStream(open: () => Source, Stream = ReadableStream): ReadableStream<Bytes> {
  let source: Source | undefined;
  let canceled = false;
  const underlying = {
    type: Stream === EngineStream ? undefined : 'bytes',
    async pull(controller: ReadableByteStreamController) {
      source ??= open();
      let chunk = await source.read();
      while (chunk?.length === 0) chunk = await source.read();
      if (canceled) return;
      if (chunk) return controller.enqueue(source.givesChunks ? chunk : new Uint8Array(chunk)); // a byte stream detaches the buffer that it is given
      controller.close();
      controller.byobRequest?.respond(0);
    },
    cancel(reason: unknown) {
      canceled = true;
      (source ?? open()).cancel(reason);
    },
  };
  return new Stream(underlying as UnderlyingByteSource, { highWaterMark: 0 });
}

/** Returns two sources with the same content. Chunks stay in memory until both have read them. */
export function tee(source: Source): [Source, Source] {
  interface Link { chunk?: Promise<Bytes | null>; next?: Link }
  let open = 2;
  const branch = (link: Link | undefined): Source => ({
    length: source.length,
    read() {
      if (!link) return Promise.resolve(null);
      const chunk = (link.chunk ??= source.read());
      link = link.next ??= {};
      return chunk;
    },
    cancel(reason) {
      if (link && --open === 0) source.cancel(reason);
      link = undefined;
    },
  });
  const first = {};
  return [branch(first), branch(first)];
}

/** The engine runs out of memory before it collects large buffers, so the copies of a body above this size are freed explicitly. */
export const largeBody = 1 << 20;

export function free(bytes: Bytes): void {
  bytes.buffer.transfer(0);
}

/** Returns the whole content in a new buffer. */
export async function readAll(payload: Payload): Promise<Bytes> {
  if (typeof payload === 'string') return encoder.encode(payload);
  const source = toSource(payload);
  const chunks: Bytes[] = [];
  let size = 0;
  for (let chunk; (chunk = await unfollowed(source.read(true))); ) {
    chunks.push(chunk);
    size += chunk.length;
    const length = size > largeBody ? source.length : undefined;
    // A sender must deliver an eighth of the length that it declares before that much memory is reserved.
    if (length && length > size && length <= size * 8) return await readRest(source, join(source, chunks, size, length), size);
  }
  return join(source, chunks, size, size);
}

/** Moves chunks with a total of size bytes to the start of a new buffer. */
function join(source: Source, chunks: Bytes[], size: number, capacity: number): Bytes {
  const all = new Uint8Array(capacity);
  for (let chunk = chunks.pop(); chunk; chunk = chunks.pop()) {
    all.set(chunk, (size -= chunk.length));
    if (capacity > largeBody && source.givesChunks) free(chunk);
  }
  return all;
}

/** Continues to fill a buffer that has size bytes already. The result is complete even if the declared length was wrong. */
async function readRest(source: Source, all: Bytes, size: number): Promise<Bytes> {
  for (let chunk = await source.read(true); chunk; chunk = await source.read(true)) {
    if (size + chunk.length > all.length) all = new Uint8Array(all.buffer.transfer(2 * size + chunk.length));
    all.set(chunk, size);
    size += chunk.length;
    if (source.givesChunks) free(chunk);
  }
  return size === all.length ? all : new Uint8Array(all.buffer.transfer(size));
}

export async function readText(payload: Payload | null): Promise<string> {
  return decodeText(decoder, await readAll(payload ?? ''));
}
