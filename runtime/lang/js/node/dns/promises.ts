// node:dns/promises. The node only answers queries for hosts that are listed under `outbound`.
import { codedError, host, whenReady } from '../../host.ts';
import { isIP, rememberName } from '../../net/ip.ts';
import { inRequest } from '../../runtime/deferred.ts';
import { busyChecks } from '../../runtime/idle.ts';

let pendingQueries = 0;
busyChecks.push(() => pendingQueries > 0);

const query = (type: 'IP' | 'SRV' | 'TXT', name: string) => inRequest(() => askHost(type, name));

async function askHost(type: string, name: string): Promise<string[]> {
  const handle = host<number>('dns.query', type, name);
  pendingQueries++;
  try {
    await new Promise<void>((done) => whenReady(done, 'dns.wait', handle));
    return host('dns.result', handle);
  } finally {
    pendingQueries--;
    host('close', handle);
  }
}

async function addresses(name: string, family: number, codeIfNone: string): Promise<string[]> {
  if (name === 'localhost') return [family === 6 ? '::1' : '127.0.0.1']; // Servers look it up before they listen.
  const found = (await query('IP', name)).filter((address) => !family || isIP(address) === family);
  if (found.length === 0) throw codedError(codeIfNone, `${name} has no IPv${family} address`);
  for (const address of found) rememberName(address, name);
  return found;
}

let defaultOrder = 'verbatim';

export function setDefaultResultOrder(order: string): void {
  defaultOrder = order;
}

export async function lookup(name: string, options?: number | { family?: number | string; all?: boolean; order?: string } | null) {
  const { family = 0, all = false, order = defaultOrder } = typeof options === 'number' ? { family: options } : (options ?? {});
  const found = isIP(name) ? [name] : await addresses(name, Number(String(family).replace('IPv', '')), 'ENOTFOUND');
  const direction = { ipv4first: 1, ipv6first: -1 }[order] ?? 0;
  const results = found.map((address) => ({ address, family: isIP(address) })).sort((a, b) => direction * (a.family - b.family));
  return all ? results : results[0];
}

export async function resolve(name: string, type = 'A', options?: { ttl?: boolean }): Promise<unknown[]> {
  if (options?.ttl) throw codedError('ENOTIMP', 'the DNS option ttl is not supported');
  if (type === 'A' || type === 'AAAA') return addresses(name, type === 'A' ? 4 : 6, 'ENODATA');
  if (type === 'TXT') return (await query(type, name)).map((text) => [text]);
  if (type !== 'SRV') throw codedError('ENOTIMP', `DNS records of type ${type} are not supported: use DNS over HTTPS with fetch()`);
  return (await query(type, name)).map((record) => {
    const [priority, weight, port, target] = record.split(' ');
    return { name: target.replace(/\.$/, ''), port: Number(port), priority: Number(priority), weight: Number(weight) };
  });
}

const ofType = (type: string) => (name: string, options?: { ttl?: boolean }) => resolve(name, type, options);

/** The methods of a Resolver. */
export const queries = {
  resolve,
  resolve4: ofType('A'),
  resolve6: ofType('AAAA'),
  resolveCname: ofType('CNAME'),
  resolveMx: ofType('MX'),
  resolveNs: ofType('NS'),
  resolvePtr: ofType('PTR'),
  resolveSrv: ofType('SRV'),
  resolveTxt: ofType('TXT'),
  reverse: ofType('PTR'),
};

export const { resolve4, resolve6, resolveCname, resolveMx, resolveNs, resolvePtr, resolveSrv, resolveTxt, reverse } = queries;

export class Resolver {}
Object.assign(Resolver.prototype, queries);

export default { ...queries, Resolver, lookup, setDefaultResultOrder };
