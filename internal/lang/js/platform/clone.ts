// Represents structured-cloneable values as JSON, for RPC and for queue messages of the type "v8". Strings, booleans,
// null and finite numbers stand for themselves. Any other value is [type, contents], and ["ref", n] repeats the n-th object.
import { isBytes, viewOf } from '../host.ts';
import { fromBase64, toBase64 } from './bytes.ts';

const views = { Uint8Array, Int8Array, Uint8ClampedArray, Uint16Array, Int16Array, Uint32Array, Int32Array, Float32Array, Float64Array, BigInt64Array, BigUint64Array, DataView };
const errors = [TypeError, RangeError, SyntaxError, ReferenceError, URIError, EvalError];

export function serialize(value: unknown, seen = new Map<unknown, number>()): unknown {
  if (value === null || typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value)) return value;
  if (value === undefined || typeof value === 'number' || typeof value === 'bigint') return [typeof value, String(value)];
  if (seen.has(value)) return ['ref', seen.get(value)];
  seen.set(value, seen.size);
  const all = (items: Iterable<unknown>) => Array.from(items, (item) => serialize(item, seen));
  if (Array.isArray(value)) return ['Array', all(value)];
  if (value instanceof Date) return ['Date', String(value.getTime())];
  if (value instanceof RegExp) return ['RegExp', [value.source, value.flags]];
  if (value instanceof Error) return ['Error', [value.name, value.message]];
  if (value instanceof Map) return ['Map', Array.from(value, all)];
  if (value instanceof Set) return ['Set', all(value)];
  if (isBytes(value)) return [Reflect.get(value, Symbol.toStringTag), toBase64(viewOf(value))];
  const prototype = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null) return ['Object', Object.entries(value).map(all)];
  throw new DOMException(`Could not serialize object of type "${prototype.constructor?.name}": only data can be sent, not functions, streams or RPC stubs`, 'DataCloneError');
}

export function deserialize(encoded: unknown, seen: unknown[] = []): unknown {
  if (!Array.isArray(encoded)) return encoded;
  const [type, contents] = encoded;
  const decode = (item: unknown) => deserialize(item, seen);
  // An object is registered before its contents are decoded, because they may refer to it.
  const register = <T>(object: T, add?: (object: T, item: unknown[]) => void): T => {
    seen.push(object);
    if (add) for (const item of contents) add(object, item);
    return object;
  };
  switch (type) {
    case 'undefined': return undefined;
    case 'number': return Number(contents);
    case 'bigint': return BigInt(contents);
    case 'ref': return seen[contents];
    case 'Date': return register(new Date(Number(contents)));
    case 'RegExp': return register(new RegExp(contents[0], contents[1]));
    case 'Error': return register(Object.defineProperty(new (errors.find((e) => e.name === contents[0]) ?? Error)(contents[1]), 'name', { value: contents[0] }));
    case 'Array': return register<unknown[]>([], (array, item) => array.push(decode(item)));
    case 'Set': return register(new Set(), (set, item) => set.add(decode(item)));
    case 'Map': return register(new Map(), (map, [key, value]) => map.set(decode(key), decode(value)));
    case 'Object':
      return register({}, (object, [key, value]) => Object.defineProperty(object, String(key), { value: decode(value), enumerable: true, writable: true, configurable: true }));
    case 'ArrayBuffer': return register(fromBase64(contents).buffer);
  }
  if (!Object.hasOwn(views, type)) throw new DOMException(`Could not deserialize a value of type "${type}"`, 'DataCloneError');
  return register(Reflect.construct(views[type as keyof typeof views], [fromBase64(contents).buffer]));
}
