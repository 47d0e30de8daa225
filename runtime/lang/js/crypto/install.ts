// Replaces the engine's partial Web Crypto. A portable component has no host services and keeps the engine's.
import { hasHost } from '../host.ts';
import { defineInterfaces } from '../web/define.ts';
import { CryptoKey } from './key.ts';
import { webcrypto } from './primitives.ts';
import { SubtleCrypto } from './subtle.ts';

if (hasHost) {
  defineInterfaces({ CryptoKey, SubtleCrypto });
  Object.defineProperty(webcrypto, 'subtle', { value: Object.create(SubtleCrypto.prototype), enumerable: true, configurable: true });
}
