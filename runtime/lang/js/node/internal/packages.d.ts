// Types of the npm packages that `make js-modules` bundles into modules/npm. Most of them implement only a part of
// the Node.js module whose types they borrow. The modules in js/node add the rest.

declare module '*/npm/assert.js' {
  export { default } from 'node:assert';
}
declare module '*/npm/buffer.js' {
  export { default } from 'node:buffer';
}
declare module '*/npm/events.js' {
  export { default } from 'node:events';
}
declare module '*/npm/path.js' {
  export { default } from 'node:path';
}
declare module '*/npm/stream.js' {
  export { default } from 'node:stream';
}
declare module '*/npm/string_decoder.js' {
  export { default } from 'node:string_decoder';
}
declare module '*/npm/url.js' {
  export { default } from 'node:url';
}
declare module '*/npm/xmldom.js' {
  export const DOMParser: new (options: object) => { parseFromString(text: string, type: string): unknown };
}

/** The files that the manifest lists under `include`, by absolute path (see nodefiles.go). */
declare module 'perigee-files:' {
  const files: Record<string, string>;
  export default files;
}

/** A function that loads each built-in module, by name (see node.go). */
declare module 'perigee-builtins:' {
  const loaders: Map<string, () => unknown>;
  export default loaders;
}

declare module '*/npm/statuses.js' {
  const reasonPhrases: Record<number, string | undefined>;
  export default reasonPhrases;
}

/** The modules that may be required by a computed name, and the program's main file (see computed.go). */
declare module 'perigee-modules:' {
  export const main: string | undefined;
  const modules: [path: string, filename: string, load: (() => unknown) | string][];
  export default modules;
}

/** The built-in modules that the program may import by a computed name (see computedimport.go). */
declare module 'perigee-imports:' {
  const loaders: Map<string, () => Promise<unknown>>;
  export default loaders;
}
