// cache.purge of Workers, which removes the function's responses from the gateways' caches. The node's side is node/worker/purge.
import { instance } from '../runtime/engine.ts';
import { callService } from './node-service.ts';

interface PurgeOptions {
  tags?: string[];
  pathPrefixes?: string[];
  purgeEverything?: boolean;
}

interface PurgeResult {
  success: boolean;
  errors: { code: number; message: string }[];
}

const failure = (code: number, message: string): PurgeResult => ({ success: false, errors: [{ code, message }] });
const isTextList = (list: unknown): boolean => Array.isArray(list) && list.every((item) => typeof item === 'string' && item !== '');

async function purge(options: PurgeOptions): Promise<PurgeResult> {
  const { tags = [], pathPrefixes = [], purgeEverything, ...others } = options ?? {};
  const [unknown] = Object.keys(others);
  if (unknown) return failure(400, `cache.purge() has no option ${unknown}: pass tags, pathPrefixes or purgeEverything`);
  if (!isTextList(tags) || !isTextList(pathPrefixes)) return failure(400, 'tags and pathPrefixes of cache.purge() must be arrays of nonempty strings');

  // A gateway cannot search its cache by path, and may always drop more than it has to.
  const all = purgeEverything || pathPrefixes.length > 0;
  if (!all && tags.length === 0) return failure(400, 'cache.purge() needs tags, pathPrefixes or purgeEverything: true');
  if (!instance.event) {
    if (instance.warming) instance.missed = 'a cache purge';
    throw new TypeError("cache.purge() cannot be used while the function starts or warms up: call it in a client's request");
  }

  try {
    const { text } = await callService({ method: 'POST', url: 'http://purge.cache.internal/', body: JSON.stringify(all ? {} : { tags }) });
    return text === 'ok' ? { success: true, errors: [] } : failure(502, text.trim());
  } catch (error) {
    return failure(502, `${error}`);
  }
}

export const cache = { purge };
