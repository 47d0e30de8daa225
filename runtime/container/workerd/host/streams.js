// workerd calls the source of a ReadableStream without an async context. For /tmp, it belongs to the request that created the stream.
import { AsyncLocalStorage } from 'node:async_hooks';
import { current, unattributed } from './lifetime.js';

/** @import { Lifetime } from './lifetime.js' */

/** @type {AsyncLocalStorage<Lifetime>} */
const creators = new AsyncLocalStorage();

/** Returns the request whose /tmp the running code sees. */
export function currentUser() {
  const lifetime = current();
  return lifetime === unattributed ? (creators.getStore() ?? lifetime) : lifetime;
}

/**
 * Returns a view of an object whose methods remember the current request.
 * @param {any} object
 */
function withBoundMethods(object) {
  if (Object(object) !== object) return object;

  const creator = currentUser();
  return new Proxy({}, {
    get(_, name) {
      const member = object[name];
      if (typeof member !== 'function') return member;

      return (/** @type {unknown[]} */ ...args) => {
        const result = creators.run(creator, () => Reflect.apply(member, object, args));
        const isIterator = name === Symbol.asyncIterator || name === Symbol.iterator;
        return isIterator ? creators.run(creator, withBoundMethods, result) : result;
      };
    },
  });
}

export function bindStreamSources() {
  /** @type {any} */
  const Native = ReadableStream;
  const from = Native.from.bind(Native);

  Native.from = (/** @type {unknown} */ iterable) => from(withBoundMethods(iterable));
  globalThis.ReadableStream = new Proxy(Native, {
    construct: (_, [source, ...rest], subclass) => Reflect.construct(Native, [withBoundMethods(source), ...rest], subclass),
  });
  Native.prototype.constructor = globalThis.ReadableStream;
}
