// Represents structured-cloneable values as JSON, for RPC, for queue messages of the type "v8", and for the storage of
// Durable Objects. Strings, booleans, null and finite numbers stand for themselves. Any other value is [type, contents], and
// ["ref", n] repeats the n-th object. Other revisions read what serialize returns, so it uses only the types that they know.
//
// The text of encode is stored. Its first character is the version of its format, and the rest is JSON without line breaks:
// after "1" the value itself, and after "2" its representation. A format may be added, but never changed.
import { isBytes, viewOf } from '../host.ts';
import { contentsOfBlob } from '../rpc/blobs.ts';

const views = { Uint8Array, Int8Array, Uint8ClampedArray, Uint16Array, Int16Array, Uint32Array, Int32Array, Float32Array, Float64Array, BigInt64Array, BigUint64Array, DataView };
const errors = [TypeError, RangeError, SyntaxError, ReferenceError, URIError, EvalError];
const { getPrototypeOf, prototype: objectPrototype } = Object;
const { isArray, prototype: arrayPrototype } = Array;

/** Only texts of at least this length are offered to attach. */
const longText = 1 << 16;
/** A value that JSON can represent is left to it, which is much faster, unless it has a text of this length. */
const maxPlainText = 4 << 20;

const enum Format { Plain = '1', Typed = '2' }

/** The first character of a text whose rest is the value as JSON. */
export const plainMark: string = Format.Plain;

export interface EncodeOptions {
  /** Describes a function or an object that is not plain data as JSON, or returns undefined. */
  replace?(this: void, object: object): unknown;
  /** Returns a placeholder for the contents of a byte string or a long text, or undefined to have them in the JSON. */
  attach?(this: void, contents: Uint8Array | string): object | undefined;
  /** Copies the instances of the program's classes as plain objects. */
  instances?: boolean;
}

/** Returns a value as text. It throws a DataCloneError for what cannot be copied. */
export function encode(value: unknown, options: EncodeOptions = {}): string {
  if (typeof value === 'number' && isPlainNumber(value)) return Format.Plain + value;
  if (value === undefined) return undefinedText;
  return isPlain(value, undefined, options.attach ? maxPlainText : Infinity) ? Format.Plain + JSON.stringify(value) : Format.Typed + JSON.stringify(represent(value, new Map(), options));
}

const undefinedText = Format.Typed + '["undefined","undefined"]';

export interface DecodeOptions {
  /** Gets the descriptions that replace has returned. */
  revive(this: void, description: never): unknown;
  /** The contents for each placeholder that has been replaced by an index, or for a text by ["Attached", index]. */
  attached?: (ArrayBuffer | string)[];
}

/** Reverses encode. */
export const decode = (text: string, options?: DecodeOptions): unknown => decodeAfter('', text, options);

/** Decodes the rest of a text that begins with a prefix. In the engine, replace costs half as much as slice. */
export function decodeAfter(prefix: string, text: string, options?: DecodeOptions): unknown {
  const format = text[prefix.length] as Format;
  if (format === Format.Plain) return JSON.parse(text.replace(prefix + format, ''));
  if (format === Format.Typed) return restore(JSON.parse(text.replace(prefix + format, '')), [], options);
  throw cloneError('Could not deserialize a value that a newer release has written: deploy the function with that release');
}

export const serialize = (value: unknown): unknown => represent(value, new Map(), undefined);
export const deserialize = (encoded: unknown): unknown => restore(encoded, [], undefined);

const cloneError = (message: string) => new DOMException(message, 'DataCloneError');

/** JSON has no NaN, infinities or -0. Operators cost a tenth of Number.isFinite and Object.is. */
export const isPlainNumber = (value: number): boolean => (value === 0 ? 1 / value > 0 : value - value === 0);

/** Reports whether JSON keeps all of a value, and its texts are shorter than a limit. */
function isPlain(value: unknown, seen: Set<object> | undefined, limit: number): boolean {
  if (typeof value === 'string') return value.length < limit;
  if (typeof value !== 'object') return typeof value === 'boolean' || (typeof value === 'number' && isPlainNumber(value));
  if (value === null) return true;
  const list = isArray(value);
  if (getPrototypeOf(value) !== (list ? arrayPrototype : objectPrototype) || typeof (value as { toJSON?: unknown }).toJSON === 'function' || seen?.has(value)) return false;
  seen?.add(value);
  const items: unknown[] = Object.values(value);
  if (list && items.length !== value.length) return false;
  for (let i = 0; i < items.length; i++) {
    const item = items[i];
    if (typeof item === 'string' && item.length < limit) continue;
    if (typeof item === 'object') seen ??= new Set([value]);
    if (!isPlain(item, seen, limit)) return false;
  }
  return true;
}

/** options is undefined for serialize. */
function represent(value: unknown, seen: Map<unknown, number>, options: EncodeOptions | undefined): unknown {
  if (Object.is(value, -0)) return ['number', '-0'];
  if (typeof value === 'string') return value.length < longText ? value : (options?.attach?.(value) ?? value);
  if (value === null || typeof value === 'boolean' || Number.isFinite(value)) return value;
  if (value === undefined || typeof value === 'number' || typeof value === 'bigint') return [typeof value, String(value)];
  if (typeof value === 'symbol') throw cloneError(`${String(value)} could not be cloned.`);
  if (seen.has(value)) return ['ref', seen.get(value)];
  seen.set(value, seen.size);
  const all = (items: Iterable<unknown>) => Array.from(items, (item) => represent(item, seen, options));
  const properties = () => Object.entries(value).map(all);
  if (typeof value === 'object') {
    const prototype = getPrototypeOf(value);
    if (isArray(value)) return options && Object.keys(value).length !== value.length ? ['SparseArray', properties(), value.length] : ['Array', all(value)];
    if (prototype === objectPrototype || prototype === null) return ['Object', properties()];
    if (value instanceof Date) return ['Date', String(value.getTime())];
    if (value instanceof RegExp) return ['RegExp', [value.source, value.flags]];
    if (value instanceof Error) return options ? ['Error', [String(value.name), String(value.message)], errorProperties(value).map(all), value instanceof DOMException] : ['Error', [value.name, value.message]];
    if (value instanceof Map) return ['Map', Array.from(value, all)];
    if (value instanceof Set) return ['Set', all(value)];
    if (isBytes(value)) return [Reflect.get(value, Symbol.toStringTag), contentsOf(viewOf(value), options)];
    if ((options?.attach || options?.instances) && prototype === Blob.prototype) return ['Blob', contentsOfBlob(value as Blob, options), (value as Blob).type];
    if (options && (value instanceof String || value instanceof Number || value instanceof Boolean || value instanceof BigInt)) return ['Boxed', represent(value.valueOf(), seen, options)];
  }
  const description = options?.replace?.(value);
  if (description !== undefined) return ['Host', description];
  // Built-in classes, such as Promise and Response, have a tag.
  if (options?.instances && Object.prototype.toString.call(value) === '[object Object]') return ['Object', properties()];
  throw cloneError(`Could not serialize object of type "${getPrototypeOf(value)?.constructor?.name}": only data can be sent, not functions, streams or RPC stubs`);
}

const contentsOf = (bytes: Uint8Array, options: EncodeOptions | undefined): string | object => options?.attach?.(bytes) ?? bytes.toBase64();

function errorProperties(error: Error): [string, unknown][] {
  const list: [string, unknown][] = Object.entries(error).filter(([key]) => key !== 'stack' && key !== 'cause');
  if (typeof error.stack === 'string') list.push(['stack', error.stack]);
  if (Object.hasOwn(error, 'cause')) list.push(['cause', error.cause]);
  return list;
}

function restore(encoded: unknown, seen: unknown[], options: DecodeOptions | undefined): unknown {
  if (!isArray(encoded)) return encoded;
  const [type, contents] = encoded;
  const inner = (item: unknown) => restore(item, seen, options);
  // An object is registered before its contents are decoded, because they may refer to it.
  const register = <T>(object: T, add?: (object: T, item: unknown[]) => void, items: unknown[][] = contents): T => {
    seen.push(object);
    if (add) for (const item of items) add(object, item);
    return object;
  };
  const define = (object: object, [key, value]: unknown[]) => {
    const enumerable = type !== 'Error' || (key !== 'stack' && key !== 'cause');
    Object.defineProperty(object, String(key), { value: inner(value), enumerable, writable: true, configurable: true });
  };
  switch (type) {
    case 'undefined': return undefined;
    case 'number': return Number(contents);
    case 'bigint': return BigInt(contents);
    case 'ref': return seen[contents];
    case 'Date': return register(new Date(Number(contents)));
    case 'RegExp': return register(new RegExp(contents[0], contents[1]));
    case 'Error': return register(encoded[3] ? new DOMException(contents[1], contents[0]) : newError(contents[0], contents[1]), define, encoded[2] ?? []);
    case 'Array': return register<unknown[]>([], (array, item) => array.push(inner(item)));
    case 'SparseArray': return register(Object.assign([], { length: encoded[2] }), define);
    case 'Set': return register(new Set(), (set, item) => set.add(inner(item)));
    case 'Map': return register(new Map(), (map, [key, value]) => map.set(inner(key), inner(value)));
    case 'Object': return register({}, define);
    case 'Boxed': return register(Object(inner(contents)));
    case 'ArrayBuffer': return register(restoreBuffer(contents, options));
    case 'Blob': return register(new Blob([restoreBuffer(contents, options)], { type: encoded[2] }));
    case 'Attached': return options!.attached![contents];
  }
  if (type === 'Host' && options) return register(options.revive(contents as never));
  if (!Object.hasOwn(views, type)) throw cloneError(`Could not deserialize a value of type "${type}"`);
  return register(Reflect.construct(views[type as keyof typeof views], [restoreBuffer(contents, options)]));
}

function restoreBuffer(contents: string | number, options: DecodeOptions | undefined): ArrayBuffer {
  return typeof contents === 'string' ? bufferOf(contents) : (options!.attached![contents] as ArrayBuffer);
}

function newError(name: string, message: string): Error {
  const error = new (errors.find((e) => e.name === name) ?? Error)(message);
  return error.name === name ? error : Object.defineProperty(error, 'name', { value: name, writable: true, configurable: true });
}

export function bufferOf(base64: string): ArrayBuffer {
  const { buffer, length } = Uint8Array.fromBase64(base64);
  return buffer.byteLength === length ? buffer : buffer.slice(0, length);
}
