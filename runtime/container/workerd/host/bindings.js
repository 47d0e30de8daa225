// The bindings that the node declares for these modules (host.go). The program does not see them.
import { env } from 'cloudflare:workers';

/** @param {string} name */
function take(name) {
  const value = env[name];
  delete env[name];
  delete process.env[name];
  return value;
}

export const actors = /** @type {Actors} */ (take('PERIGEE_ACTORS'));
export const settings = /** @type {Settings} */ (take('PERIGEE_HOST'));

/** calls.js gives the program a wrapper of this binding. */
export const node = /** @type {Service} */ (env.PERIGEE_NODE);

/** See workHost in process/attribution.go. */
export const workURL = 'http://work.node.internal/';

/** @type {Record<string, boolean>} */
export const flags = Reflect.get(globalThis, 'Cloudflare').compatibilityFlags;

/** Some frameworks replace the global class. */
export const { Response } = globalThis;
