// node:zlib, on top of the host services.
import * as zlib from './zlib/exports.ts';

export * from './zlib/exports.ts';
export default /* @__PURE__ */ Object.assign({}, zlib.constants, zlib);
