// The headers in which Cloudflare and Vercel describe the client. Apps trust them, so a client's own values are replaced.
import { state } from '../web/define.ts';
import { HeaderList, Headers, receivedLengths, type Entry } from '../web/headers.ts';
import { locate } from './location.ts';

interface IncomingList extends HeaderList {
  received: Map<string, string>;
  replaced: boolean;
}

/** Replaces the headers only when the program can see them, because that costs as much as a short request. */
const incomingList: ThisType<IncomingList> = {
  __proto__: HeaderList.prototype,

  get values(): Map<string, string> {
    if (!this.replaced) this.addedAddress = replaceClientHeaders(this.received);
    this.replaced = true;
    return this.received;
  },

  valuesFor(name: string): Map<string, string> {
    return name === 'x-real-ip' || name.startsWith('cf-') || name.startsWith('x-vercel-') ? this.values : this.received;
  },
};

/** Returns the headers of the incoming request. */
export function clientHeaders(fields: Iterable<Entry>): Headers {
  const received = new Map(fields);
  receivedLengths.add(received.get('content-length'));
  const list = { __proto__: incomingList, received, replaced: false, immutable: false, sorted: undefined, addedAddress: undefined };
  return { __proto__: Headers.prototype, [state]: list } as unknown as Headers;
}

/** Returns the client's address. There is none if the caller is a trigger or a function, or if the cache hides it. */
function replaceClientHeaders(values: Map<string, string>): string | undefined {
  const address = values.get('x-forwarded-for');
  if (!address) return undefined;
  // Gateways of earlier releases pass these on.
  values.forEach((_, name) => {
    if (name.startsWith('x-vercel-ip-')) values.delete(name);
  });
  describeClient(values, address);
  return address;
}

/** Is clientHeaders for the result of http.headerFields, which has no x-vercel-ip- headers to replace. It changes the object. */
export function clientFields(fields: Record<string, string>): Record<string, string> {
  receivedLengths.add(fields['content-length']);
  const address = fields['x-forwarded-for'];
  const values: Values = { get: (name) => fields[name], set: (name, value) => ((fields[name] = value), values) };
  if (address) describeClient(values, address);
  return fields;
}

interface Values {
  get(name: string): string | undefined;
  set(name: string, value: string): Values;
}

function describeClient(values: Values, address: string): void {
  const { country, continent, city, latitude, longitude, colo } = locate(values);
  values.set('cf-connecting-ip', address).set('x-real-ip', address).set('x-vercel-forwarded-for', address);
  values.set('cf-ipcountry', country ?? 'XX').set('cf-ray', `${values.get('perigee-request-id')}-${colo}`);
  if (country) values.set('x-vercel-ip-country', country);
  if (continent) values.set('x-vercel-ip-continent', continent);
  if (city) values.set('x-vercel-ip-city', encodeURIComponent(city)).set('x-vercel-ip-latitude', latitude!).set('x-vercel-ip-longitude', longitude!);
}
