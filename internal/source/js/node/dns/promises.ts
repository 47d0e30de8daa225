// node:dns/promises. The outbound policy lists host names, and the node resolves them when it connects. Queries from the
// program would bypass that policy, so only IP addresses can be looked up.
import { codedError } from '../../host.ts';
import { isIP } from '../../net/ip.ts';

export async function resolve(hostname: string): Promise<never> {
  const error = codedError('ENOTIMP', `DNS queries are not supported: pass the name ${hostname} to fetch() or connect() instead`);
  throw Object.assign(error, { hostname });
}

export async function lookup(address: string, options?: { all?: boolean } | null) {
  const family = isIP(address) || (await resolve(address));
  return options?.all ? [{ address, family }] : { address, family };
}

/** Returns the query methods of a resolver, which all behave like the given function. */
export function queries<F>(query: F): Record<string, F> {
  const types = ['', '4', '6', 'Any', 'Caa', 'Cname', 'Mx', 'Naptr', 'Ns', 'Ptr', 'Soa', 'Srv', 'Txt'];
  return Object.fromEntries(['reverse', ...types.map((type) => `resolve${type}`)].map((name) => [name, query]));
}

export const { resolve4, resolve6, resolveCname, resolveMx, resolveNs, resolveSrv, resolveTxt, reverse } = queries(resolve);

export class Resolver {}
Object.assign(Resolver.prototype, queries(resolve));

export default { ...queries(resolve), Resolver, lookup };
