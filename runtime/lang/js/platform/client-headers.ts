// The headers in which Cloudflare and Vercel describe the client. Apps trust them, so a client's own values are replaced.
import { state } from '../web/define.ts';
import { HeaderList, Headers, receivedLengths, type Entry } from '../web/headers.ts';
import { decoder, type Bytes } from '../web/source.ts';
import { locate } from './location.ts';

interface IncomingList extends HeaderList {
  /** The result of http.headerText, if the headers have arrived in that form. */
  text: string | undefined;
  searches: number;
  /** Undefined until the text is parsed. */
  received: Map<string, string> | undefined;
  replaced: boolean;
}

/** Parsing the text costs about as much as this many searches in it. */
const maxSearches = 3;

/** Parses and replaces the headers only when the program can see the result, because each costs as much as a short request. */
const incomingList: ThisType<IncomingList> = {
  __proto__: HeaderList.prototype,

  get values(): Map<string, string> {
    const values = (this.received ??= receive(JSON.parse(this.text!) as Entry[]));
    if (!this.replaced) this.addedAddress = replaceClientHeaders(values, this.text?.includes('x-vercel-ip-') ?? true);
    this.replaced = true;
    return values;
  },

  find(name: string): string | undefined {
    if (name === 'x-real-ip' || name === 'cf-connecting-ip') return (!this.replaced && this.find('x-forwarded-for')) || this.values.get(name);
    // A comparison costs a fraction of startsWith.
    if ((name >= 'cf-' && name < 'cf.') || (name >= 'x-vercel-' && name < 'x-vercel.')) return this.values.get(name);
    const text = this.text!;
    if (this.received || this.searches++ === maxSearches) return (this.received ??= receive(JSON.parse(text) as Entry[])).get(name);
    const prefix = '\n["' + name + '",';
    const at = text.indexOf(prefix);
    if (at < 0) return undefined;
    const value = JSON.parse(text.substring(at + prefix.length, text.indexOf('\n', at + 1) - 2)) as string;
    if (name === 'content-length') receivedLengths.add(value);
    return value;
  },

  copy(): HeaderList {
    return this.replaced ? HeaderList.prototype.copy.call(this) : newList(this.text, this.received && new Map(this.received));
  },
};

function newList(text: string | undefined, received: Map<string, string> | undefined): HeaderList {
  return { __proto__: incomingList, text, searches: 0, received, replaced: false, immutable: false, sorted: undefined, addedAddress: undefined } as unknown as HeaderList;
}

function receive(fields: Iterable<Entry>): Map<string, string> {
  const received = new Map(fields);
  receivedLengths.add(received.get('content-length'));
  return received;
}

/** Returns the headers of the incoming request, given the result of Transport.requestHeaders. */
export function clientHeaders(fields: Iterable<Entry> | Bytes): Headers {
  const list = fields instanceof Uint8Array ? newList(decoder.decode(fields), undefined) : newList(undefined, receive(fields));
  return { __proto__: Headers.prototype, [state]: list } as unknown as Headers;
}

/** Returns the client's address. There is none if the caller is a trigger or a function, or if the cache hides it. */
function replaceClientHeaders(values: Map<string, string>, mayHaveLocation: boolean): string | undefined {
  const address = values.get('x-forwarded-for');
  if (!address) return undefined;
  // A calling function may have passed these on.
  if (mayHaveLocation) values.forEach((_, name) => name.startsWith('x-vercel-ip-') && values.delete(name));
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
  const { country, continent, city, latitude, longitude, colo } = locate({ find: (name) => values.get(name) });
  values.set('cf-connecting-ip', address).set('x-real-ip', address).set('x-vercel-forwarded-for', address);
  values.set('cf-ipcountry', country ?? 'XX').set('cf-ray', `${values.get('perigee-request-id')}-${colo}`);
  if (country) values.set('x-vercel-ip-country', country);
  if (continent) values.set('x-vercel-ip-continent', continent);
  if (city) values.set('x-vercel-ip-city', encodeURIComponent(city)).set('x-vercel-ip-latitude', latitude!).set('x-vercel-ip-longitude', longitude!);
}
