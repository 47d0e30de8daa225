// The engine has no SharedArrayBuffer. Packages such as whatwg-url read the getters of its prototype when they load,
// and later call them to check that a value is not shared. This constructor has those getters, but no instances.
//perigee:provides SharedArrayBuffer.prototype
import { notSupported } from './errors.ts';

function reject(): never {
  throw notSupported('SharedArrayBuffer', 'a function has one thread, so use ArrayBuffer');
}

Object.defineProperties(reject.prototype, { byteLength: { get: reject }, growable: { get: reject } });
Object.assign(globalThis, { SharedArrayBuffer: reject });
