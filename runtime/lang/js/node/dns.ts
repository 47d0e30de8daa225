// node:dns, the callback form of dns/promises.ts.
import { logException } from '../runtime/console.ts';
import promises, { queries, setDefaultResultOrder } from './dns/promises.ts';

function callbackForm(query: (...args: never[]) => Promise<object>) {
  const run = (...args: unknown[]): void => {
    const callback = args.pop() as (error: Error | null, ...results: unknown[]) => void;
    // A single result of lookup() is passed as two arguments, the address and the family.
    query(...(args as never[])).then((found) => callback(null, ...(Array.isArray(found) ? [found] : Object.values(found))), callback).catch(logException);
  };
  return Object.assign(run, { [Symbol.for('nodejs.util.promisify.custom')]: query });
}

const methods = Object.fromEntries(Object.entries(queries).map(([name, query]) => [name, callbackForm(query)]));
const constants = { ADDRCONFIG: 32, ALL: 16, V4MAPPED: 8, NODATA: 'ENODATA', NOTFOUND: 'ENOTFOUND', NOTIMP: 'ENOTIMP' };

export class Resolver {}
Object.assign(Resolver.prototype, methods);

export const lookup = callbackForm(promises.lookup);
export const { resolve, resolve4, resolve6, resolveCname, resolveMx, resolveNs, resolvePtr, resolveSrv, resolveTxt, reverse } = methods;
export const { ADDRCONFIG, ALL, V4MAPPED, NODATA, NOTFOUND, NOTIMP } = constants;
export { promises, setDefaultResultOrder };

export default { ...constants, ...methods, Resolver, lookup, promises, setDefaultResultOrder };
