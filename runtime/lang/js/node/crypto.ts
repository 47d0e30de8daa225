// node:crypto, on top of the host services.
import * as crypto from './crypto/exports.ts';

export * from './crypto/exports.ts';
export default /* @__PURE__ */ Object.assign({}, crypto);
