// The engine does not count the contents of a Blob towards its next collection, so unused ones would fill the memory.
import { host } from '../host.ts';
import { define } from './define.ts';

const bytesPerCheck = 256 << 10;

const sizeOf = Object.getOwnPropertyDescriptor(Blob.prototype, 'size')!.get! as (this: Blob) => number;
let uncheckedBytes = 0;

function construct(Class: typeof Blob, args: unknown[], Subclass: typeof Blob): Blob {
  const blob = Reflect.construct(Class, args, Subclass) as Blob;
  uncheckedBytes += sizeOf.call(blob);
  if (uncheckedBytes < bytesPerCheck) return blob;

  uncheckedBytes = 0;
  try {
    host('instance.crowded'); // The host starts a collection if one is due (runtime/collector.go).
  } catch {
    // Other hosts do not have the operation.
  }
  return blob;
}

for (const [name, Class] of Object.entries({ Blob, File })) {
  const constructor = new Proxy(Class as typeof Blob, { construct });
  define(Class.prototype, { constructor });
  define(globalThis, { [name]: constructor });
}
