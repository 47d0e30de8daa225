// The host call: synchronous access to the services that Perigee implements in Go. The frame format is described in
// runtime/host/hostcall, and the transfer through the window in runtime/abi/wasihttp/hostcall.go.

/** Byte strings are passed as they are, and other objects as JSON. */
export type HostValue = string | number | boolean | null | undefined | object;

/** One byte string that is passed in parts, so that the program needs no memory to join them. */
export class ByteParts {
  readonly length: number;

  /** With isText, a channel sends the bytes as a text message. temporary has the buffers that nothing else refers to. */
  constructor(readonly parts: Uint8Array[], readonly isText = false, private readonly temporary: ArrayBuffer[] = []) {
    this.length = parts.reduce((size, part) => size + part.length, 0);
  }

  /** Frees the temporary buffers once the parts are no longer needed. The engine might not collect them before an answer needs the memory. */
  release(): void {
    for (const buffer of this.temporary.splice(0)) buffer.transfer(0);
  }
}

/** An error from a host operation. */
export interface HostError extends Error {
  code: string;
}

/** The engine's initializer script provides this (runtime/lang/engine/program.go). */
interface Bindings {
  memory: { buffer: ArrayBuffer };
  address: number;
  call(this: void, step: number, address: number, length: number): number;
  /** Nodes of 0.10 lack it. */
  watchRejections?(): () => void;
}

const enum Step { Call, Begin, Append, Next }
const enum Tag { Null, Bool, Number, String, Bytes, JSON, Error }
const enum Size { Header = 4, Number = 8, Window = 65536 }

const globals = globalThis as { perigeeHost?: Bindings };
const bindings = globals.perigeeHost;
delete globals.perigeeHost;

/** False in a component made by `perigee build`, which has no host services. */
export const hasHost = bindings !== undefined;

const { address, call } = bindings ?? { address: 0, call: () => 0 };
/** The engine's linear memory as it was at startup. It grows but never moves. */
export const memory = bindings?.memory.buffer ?? new ArrayBuffer(Size.Window);
const windowBytes = new Uint8Array(memory, address, Size.Window);
const windowView = new DataView(memory, address, Size.Window);
const firstPayload = windowBytes.subarray(Size.Header);
const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
const setTimer = globalThis.setTimeout;
const clearTimer = globalThis.clearTimeout;
const noBytes = new Uint8Array(0);
const falseBytes = Uint8Array.of(0);
const trueBytes = Uint8Array.of(1);

/** Runs a host operation and returns its result. Byte strings are returned as a Uint8Array with its own buffer. */
export function host<T = void>(op: string, ...args: HostValue[]): T;
export function host(...values: HostValue[]): unknown {
  if (!hasHost) {
    throw new TypeError(`${values[0]} needs Perigee's host services, which a component made by "perigee build" does not have`);
  }
  if (sendShort(values)) return receive();
  // Encode everything before touching the window, because a toJSON method may make a host call of its own.
  const tags: Tag[] = [];
  let size = 0;
  for (let i = 0; i < values.length; i++) {
    const value = values[i];
    let payload: Uint8Array | ByteParts;
    if (typeof value === 'number') {
      tags[i] = Tag.Number;
      size += Size.Header + Size.Number;
      continue;
    } else if (typeof value === 'string') {
      tags[i] = Tag.String;
      payload = encodeText(value);
    } else if (typeof value === 'boolean') {
      tags[i] = Tag.Bool;
      payload = value ? trueBytes : falseBytes;
    } else if (value === null || value === undefined) {
      tags[i] = Tag.Null;
      payload = noBytes;
    } else if (isBytes(value)) {
      tags[i] = Tag.Bytes;
      payload = viewOf(value);
    } else if (value instanceof ByteParts) {
      tags[i] = Tag.Bytes;
      payload = value;
    } else {
      tags[i] = Tag.JSON;
      payload = encoder.encode(JSON.stringify(value));
    }
    values[i] = payload;
    size += Size.Header + payload.length;
  }
  send(tags, values as (Uint8Array | ByteParts | number)[], size);
  return receive();
}

/** Returns a text as UTF-8. The engine's encoder returns too few bytes if it runs out of memory. */
export function encodeText(text: string): Uint8Array {
  const bytes = encoder.encode(text);
  if (bytes.length < text.length) throw new RangeError(`out of memory for a text of ${text.length} characters: raise limits.memory`);
  return bytes;
}

/** Decodes bytes with a decoder that is not fatal. That can only fail for lack of memory, but the engine blames the input. */
export function decodeText(lenient: TextDecoder, bytes: Uint8Array): string {
  try {
    return lenient.decode(bytes);
  } catch (error) {
    if (!String(error).includes('Decoding failed')) throw error;
    throw new RangeError(`out of memory for a text of ${bytes.length} bytes: raise limits.memory, or read less data at a time`);
  }
}

/**
 * Prepares an operation that takes one string. The returned function costs a fraction of a call to host(). It returns a long
 * text as UTF-8 if keepsBytes accepts that.
 */
export function prepare<T = void>(op: string, hasResult = true, keepsBytes?: (text: Uint8Array) => boolean): (text: string) => T {
  const prefix = frameOf(op);
  const headerAt = prefix.length;
  const room = windowBytes.subarray(headerAt + Size.Header);
  const longest = hasHost ? room.length / 3 : -1; // A UTF-16 unit takes at most three bytes.
  return (text) => {
    if (text.length > longest) return host<T>(op, text);
    const { written } = encoder.encodeInto(text, room);
    windowBytes.set(prefix);
    windowView.setUint32(headerAt, (written << 3) | Tag.String, true);
    const replySize = call(Step.Call, address, (headerAt + Size.Header + written) | 0);
    if (!hasResult && replySize <= Size.Header) return null as T;
    // Most results are numbers or null, which need no further call.
    const tag: Tag = windowBytes[0] & 7;
    return (tag === Tag.Number ? windowView.getFloat64(Size.Header, true) : tag === Tag.Null ? null : receive(keepsBytes)) as T;
  };
}

/**
 * Prepares an operation that takes one string and returns an encoded value, or null for undefined. Most values are JSON after a
 * mark of one ASCII character. Skipping that mark in the window costs a tenth of removing it from a string. Other texts go to decode.
 */
export function prepareValue(op: string, mark: string, decode: (text: string) => unknown): (text: string) => unknown {
  const prefix = frameOf(op);
  const headerAt = prefix.length;
  const room = windowBytes.subarray(headerAt + Size.Header);
  const longest = hasHost ? room.length / 3 : -1;
  const markByte = mark.charCodeAt(0);
  const jsonAt = Size.Header + 1;
  const decodeResult = (result: unknown): unknown => (result === null ? undefined : decode(result as string));
  return (text) => {
    if (text.length > longest) return decodeResult(host(op, text));
    const { written } = encoder.encodeInto(text, room);
    windowBytes.set(prefix);
    windowView.setUint32(headerAt, (written << 3) | Tag.String, true);
    const replySize = call(Step.Call, address, (headerAt + Size.Header + written) | 0);
    const tag: Tag = windowBytes[0] & 7;
    if (tag === Tag.Null) return undefined;
    const isShortJSON = tag === Tag.String && replySize > jsonAt && replySize < (Size.Window as number) && windowBytes[Size.Header] === markByte;
    return isShortJSON ? JSON.parse(decoder.decode(new Uint8Array(memory, address + jsonAt, replySize - jsonAt))) : decodeResult(receive());
  };
}

/** Returns the request frame of an operation whose arguments are the given short texts. */
function frameOf(...texts: string[]): Uint8Array {
  return concatBytes(texts.flatMap((text) => {
    const bytes = encoder.encode(text);
    return [new Uint8Array(Uint32Array.of((bytes.length << 3) | Tag.String).buffer), bytes];
  }));
}

/** Prepares an operation without arguments and result, which costs half as much as one that takes a string. */
export function prepareSignal(op: string): () => void {
  if (!hasHost) return () => host(op);
  const frame = frameOf(op);
  const { length } = frame;
  return () => {
    windowBytes.set(frame);
    if (call(Step.Call, address, length) > (Size.Header as number)) receive();
  };
}

/**
 * Prepares an operation with a constant argument, whose result goes to a callback. That result is a number, or a number of the
 * given digits that a short text follows. Decoding the two parts costs a third of slicing them from one string.
 */
export function prepareNumbered(op: string, argument: string, digits: number, take: (number: number, text?: string) => void): () => void {
  if (!hasHost) return () => host(op);
  const frame = frameOf(op, argument);
  const { length } = frame;
  const textAt = Size.Header + digits;
  const number = windowBytes.subarray(Size.Header, textAt);
  return () => {
    windowBytes.set(frame);
    const replySize = call(Step.Call, address, length);
    const tag: Tag = windowBytes[0] & 7;
    if (tag === Tag.String) take(+decoder.decode(number), decoder.decode(new Uint8Array(memory, address + textAt, replySize - textAt)));
    else take(receive() as number);
  };
}

/** Calls back once when the event that an operation returns has occurred. The returned function cancels the wait. */
export function whenReady(callback: () => void, op: string, ...args: HostValue[]): () => void {
  host(op, ...args);
  return whenAnnounced(callback, op, ...args);
}

/** Like whenReady, but the operation has just run, or another one that announces the same event. */
export function whenAnnounced(callback: () => void, op: string, ...args: HostValue[]): () => void {
  const { pending, intercept } = waits;
  if (intercept) return intercept(callback);
  if (!pending) {
    const timer = setTimer(callback, 0); // The host substitutes the event for this timer.
    return () => clearTimer(timer);
  }
  const wait = [op, ...args];
  const timer = setTimer(() => (pending.delete(wait), callback()), 0);
  pending.add(wait);
  return () => (pending.delete(wait), clearTimer(timer));
}

/** Logs unhandled rejections at once, and not only at the end of the request, until the result is called. */
export const watchRejections = (): (() => void) | undefined => bindings?.watchRejections?.();

export const waits: {
  /** A one-off command sets this, and then finds the operation and arguments of each wait of whenReady there. */
  pending?: Set<HostValue[]>;
  /** The input gate of a Durable Object sets the timers of whenReady itself. */
  intercept?: (callback: () => void) => () => void;
} = {};

export function isBytes(value: unknown): value is ArrayBufferView | ArrayBuffer {
  return ArrayBuffer.isView(value) || value instanceof ArrayBuffer;
}

/** Returns the bytes of a buffer or a view without copying them. */
export function viewOf(value: ArrayBufferView | ArrayBuffer): Uint8Array {
  if (value instanceof Uint8Array) return value;
  return ArrayBuffer.isView(value) ? new Uint8Array(value.buffer, value.byteOffset, value.byteLength) : new Uint8Array(value);
}

/** Copies byte strings into a new one. */
export function concatBytes(parts: Uint8Array[]): Uint8Array {
  const result = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  let at = 0;
  for (const part of parts) {
    result.set(part, at);
    at += part.length;
  }
  return result;
}

/** Writes a call straight into the window, at half the cost. Returns false if it does not fit, or has other objects than bytes. */
function sendShort(values: HostValue[]): boolean {
  let used = 0;
  for (let i = 0; i < values.length; i++) {
    const value = values[i];
    const at = used + Size.Header;
    const room = Size.Window - at;
    let header: number = Tag.Null;
    if (room < Size.Number) return false;
    if (typeof value === 'string') {
      if (value.length * 3 > room) return false;
      header = (encoder.encodeInto(value, i === 0 ? firstPayload : new Uint8Array(memory, address + at, room)).written << 3) | Tag.String;
    } else if (typeof value === 'number') {
      windowView.setFloat64(at, value, true);
      header = (Size.Number << 3) | Tag.Number;
    } else if (typeof value === 'boolean') {
      windowBytes[at] = +value;
      header = (1 << 3) | Tag.Bool;
    } else if (value !== null && value !== undefined) {
      if (!(value instanceof Uint8Array) || value.length > room) return false;
      windowBytes.set(value, at);
      header = (value.length << 3) | Tag.Bytes;
    }
    windowView.setUint32(used, header, true);
    used = at + (header >> 3);
  }
  call(Step.Call, address, used | 0);
  return true;
}

function send(tags: Tag[], payloads: (Uint8Array | ByteParts | number)[], size: number): void {
  // A header and a number are never split, so a frame that nearly fills the window also counts as large.
  const lastStart = Size.Window - Size.Header - Size.Number;
  if (size > lastStart) call(Step.Begin, address, Math.min(size, 0x7fffffff) | 0);
  let used = 0;
  for (let i = 0; i < tags.length; i++) {
    if (used > lastStart) {
      call(Step.Append, address, used | 0);
      used = 0;
    }
    const payload = payloads[i];
    windowView.setUint32(used, ((typeof payload === 'number' ? Size.Number : payload.length) << 3) | tags[i], true);
    used += Size.Header;
    if (typeof payload === 'number') {
      windowView.setFloat64(used, payload, true);
      used += Size.Number;
      continue;
    }
    if (payload instanceof ByteParts) {
      for (const part of payload.parts) used = write(part, used);
      payload.release();
    } else {
      used = write(payload, used);
    }
  }
  call(Step.Call, address, used | 0); // The import reads its arguments as int32 without converting them.
}

/** Appends bytes to the window, which is sent whenever it is full, and returns how much of it is used then. */
function write(bytes: Uint8Array, used: number): number {
  if (bytes.length > Size.Window - used) {
    const { buffer, byteOffset, length } = bytes;
    let sent = 0;
    for (let room = Size.Window - used; length - sent > room; room = Size.Window) {
      windowBytes.set(new Uint8Array(buffer, byteOffset + sent, room), used);
      call(Step.Append, address, Size.Window);
      sent += room;
      used = 0;
    }
    bytes = new Uint8Array(buffer, byteOffset + sent, length - sent);
  }
  windowBytes.set(bytes, used);
  return used + bytes.length;
}

function receive(keepsBytes?: (text: Uint8Array) => boolean): unknown {
  const tag: Tag = windowBytes[0] & 7;
  if (tag === Tag.Number) return windowView.getFloat64(Size.Header, true);
  if (tag === Tag.Null) return null;
  return tag === Tag.Bool ? windowBytes[Size.Header] !== 0 : receivePayload(tag, keepsBytes);
}

function receivePayload(tag: Tag, keepsBytes: ((text: Uint8Array) => boolean) | undefined): unknown {
  const length = windowView.getUint32(0, true) >>> 3;
  const fits = length <= Size.Window - Size.Header;
  const payload = fits ? new Uint8Array(memory, address + Size.Header, length) : receiveParts(length);
  if (tag === Tag.Bytes) return fits ? new Uint8Array(payload) : payload;
  if (!fits && keepsBytes?.(payload)) return payload;
  const text = fits ? decoder.decode(payload) : decodeText(decoder, payload);
  if (tag === Tag.String) return text;
  if (tag === Tag.JSON) return JSON.parse(text);
  const { code, message } = JSON.parse(text) as HostError;
  throw codedError(code, message);
}

function receiveParts(length: number): Uint8Array {
  const payload = new Uint8Array(length);
  payload.set(windowBytes.subarray(Size.Header));
  for (let received = Size.Window - Size.Header; received < length; ) {
    const part = call(Step.Next, address, 0);
    payload.set(new Uint8Array(memory, address, part), received);
    received += part;
  }
  return payload;
}

/** Returns an error with a `code` property, of the class that Node.js uses for that code. */
export function codedError(code: string, message: string): HostError {
  let kind = Error;
  if (/RANGE|MEMORY|TOO_LARGE|KEYLEN|SCRYPT|EQUAL_LENGTH|BAD_PORT/.test(code)) kind = RangeError;
  else if (/^ERR_(INVALID_ARG|CRYPTO_INVALID_(?!STATE))/.test(code)) kind = TypeError;
  return Object.assign(new kind(message), { code });
}
