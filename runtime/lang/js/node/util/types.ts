// node:util/types. JavaScript cannot see the internal type of an object, so these functions go by its built-in tag.
import { unsupported } from '../internal/errors.ts';

function hasTag(...tags: string[]): (value: unknown) => boolean {
  return (value) => Object(value) === value && tags.includes(Object.prototype.toString.call(value).slice('[object '.length, -1));
}

const boxed = ['BigInt', 'Boolean', 'Number', 'String', 'Symbol'];
const classes = [
  'ArrayBuffer', 'BigInt64Array', 'BigUint64Array', 'CryptoKey', 'DataView', 'Date', 'Float16Array', 'Float32Array', 'Float64Array',
  'Int16Array', 'Int32Array', 'Int8Array', 'KeyObject', 'Map', 'RegExp', 'Set', 'SharedArrayBuffer', 'Uint16Array', 'Uint32Array',
  'Uint8Array', 'Uint8ClampedArray', 'WeakMap', 'WeakSet',
];

export = {
  ...Object.fromEntries(classes.map((tag) => [`is${tag}`, hasTag(tag)])),
  ...Object.fromEntries(boxed.map((tag) => [`is${tag}Object`, hasTag(tag)])),
  ...unsupported('util.types', ['isProxy']),
  isAnyArrayBuffer: hasTag('ArrayBuffer', 'SharedArrayBuffer'),
  isArgumentsObject: hasTag('Arguments'),
  isArrayBufferView: ArrayBuffer.isView,
  isAsyncFunction: hasTag('AsyncFunction', 'AsyncGeneratorFunction'),
  isBoxedPrimitive: hasTag(...boxed),
  isExternal: () => false,
  isGeneratorFunction: hasTag('GeneratorFunction', 'AsyncGeneratorFunction'),
  isGeneratorObject: hasTag('Generator', 'AsyncGenerator'),
  isMapIterator: hasTag('Map Iterator'),
  isModuleNamespaceObject: hasTag('Module'),
  isNativeError: hasTag('Error'),
  isPromise: (value: unknown) => value instanceof Promise,
  isSetIterator: hasTag('Set Iterator'),
  isTypedArray: (value: unknown) => ArrayBuffer.isView(value) && !(value instanceof DataView),
};
