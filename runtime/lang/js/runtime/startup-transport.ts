// Requests that a program sends before the snapshot. Their responses would be the same for all later requests, so only
// the static files are available, which belong to the revision (runtime/abi/wasihttp/enginewarmup.go).
import { hasHost, host } from '../host.ts';
import { splitHead } from '../platform/bytes.ts';
import { toSource, type Bytes } from '../web/source.ts';
import { instance } from './engine.ts';
import type { Incoming, Outgoing } from './transport.ts';

export function sendDuringStartup({ method, url, headers }: Outgoing): Incoming {
  if (!instance.warming) throw new TypeError('fetch cannot be used while the function starts: call it in a request handler');
  if (hasHost && url.startsWith('http://local.cache.internal/')) return { status: 404, statusText: 'Not Found', headers: [], body: null }; // The cache is empty, and stores nothing.
  if (!url.startsWith('http://files.assets.internal/')) {
    instance.missed = 'the network or storage';
    throw new TypeError('the warm-up request cannot use fetch, storage or other functions: choose a path for "warm" that needs none of them');
  }
  const [head, body] = splitHead<Incoming>(host<Uint8Array<ArrayBuffer>>('start.staticFile', method, url, headers.serialize()));
  return { ...head, body: toSource(body as Bytes) };
}
