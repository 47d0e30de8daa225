// node:dns, the callback form of dns/promises.ts. Database clients import it even when they make no queries.
import promises, { queries, resolve as resolveAsync } from './dns/promises.ts';

type Callback = (error: Error | null, ...results: unknown[]) => void;

export function resolve(hostname: string, ...rest: unknown[]): void {
  resolveAsync(hostname).catch(rest.pop() as Callback);
}

export function lookup(hostname: string, ...rest: unknown[]): void {
  const callback = rest.pop() as Callback;
  promises.lookup(hostname, rest[0] as object).then((found) => {
    if (Array.isArray(found)) callback(null, found);
    else callback(null, found.address, found.family);
  }, callback);
}
Object.defineProperty(lookup, Symbol.for('nodejs.util.promisify.custom'), { value: promises.lookup });

/** A lookup has at most one result, so every order holds. */
export function setDefaultResultOrder(): void {}

export class Resolver {}
Object.assign(Resolver.prototype, queries(resolve));

export const { resolve4, resolve6, resolveCname, resolveMx, resolveNs, resolveSrv, resolveTxt, reverse } = queries(resolve);
export const constants = { ADDRCONFIG: 32, ALL: 16, V4MAPPED: 8, NODATA: 'ENODATA', NOTFOUND: 'ENOTFOUND', NOTIMP: 'ENOTIMP' };
export const { ADDRCONFIG, ALL, V4MAPPED, NODATA, NOTFOUND, NOTIMP } = constants;
export { promises };

export default { ...constants, ...queries(resolve), Resolver, lookup, promises, setDefaultResultOrder };
