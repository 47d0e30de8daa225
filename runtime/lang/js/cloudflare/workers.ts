// cloudflare:workers
import '../platform/callee.ts';
import { waitUntil } from '../runtime/background.ts';
import { env } from '../runtime/env.ts';

export { DurableObject, loopback as exports, RpcPromise, RpcProperty, RpcStub, RpcTarget, ServiceStub, WorkerEntrypoint, WorkflowEntrypoint } from '../rpc/classes.ts';
export { cache } from '../platform/purge.ts';
export { tracing } from '../platform/tracing.ts';
export { env, waitUntil };

// Frameworks import these even if they never use them, so only a call fails.
function unsupported(feature: string): () => never {
  return function () {
    throw new TypeError(`Perigee does not support ${feature}: see docs/reference/javascript-compat.md`);
  };
}

export const withEnv = unsupported('withEnv');
export const withExports = unsupported('withExports');
export const withEnvAndExports = unsupported('withEnvAndExports');

// A program can import these, and test whether they exist. Using one throws an error with its name.
export const abortIsolate = undefined;
export const restore = undefined;
