// env.ASSETS. The node serves the revision's static files at an internal host (node/worker/assets.go).
import { runtimeFetch } from '../web/fetch.ts';
import { bind } from './config.ts';

export const assets: Perigee.Fetcher = {
  async fetch(input, init) {
    const original = input instanceof Request ? input : undefined; // not copied, so that its body stays usable
    const { pathname, search } = new URL(original?.url ?? String(input));
    const headers = new Headers(init?.headers ?? original?.headers);
    headers.delete('content-length');
    const options = { method: init?.method ?? original?.method ?? 'GET', redirect: init?.redirect ?? original?.redirect ?? 'follow', headers };
    return runtimeFetch(`http://files.assets.internal${pathname}${search}`, options);
  },
};

bind('assets', () => assets);
