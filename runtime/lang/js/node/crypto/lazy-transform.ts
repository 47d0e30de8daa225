// Hashes and ciphers are streams, but are rarely used as such. Setting up a stream costs more than a short hash, so this
// base class does that when the stream's state is first needed.
import { Transform, type TransformOptions } from 'node:stream';

export type { TransformOptions };

function makeLazyTransform(): typeof Transform {
  function Lazy(this: { _options?: TransformOptions }, options?: TransformOptions) {
    this._options = options;
  }
  Object.setPrototypeOf(Lazy.prototype, Transform.prototype);
  for (const name of ['_readableState', '_writableState']) {
    Object.defineProperty(Lazy.prototype, name, {
      get() {
        Reflect.apply(Transform, this, [this._options]);
        return this[name];
      },
      set(value) {
        Object.defineProperty(this, name, { value, writable: true, enumerable: true, configurable: true });
      },
    });
  }
  return Lazy as unknown as typeof Transform;
}

export const LazyTransform = /* @__PURE__ */ makeLazyTransform();
