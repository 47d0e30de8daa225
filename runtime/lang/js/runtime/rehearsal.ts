// Does the work of a first request before the snapshot, without running the program's handler. The engine compiles its
// built-in functions and regular expressions on first use, which would otherwise happen in every request and often
// costs more than the code itself.
import { host } from '../host.ts';
import { clientHeaders } from '../platform/client-headers.ts';
import { Headers } from '../web/headers.ts';
import { now } from '../web/performance.ts';
import { dispatch, type Handler } from './dispatch.ts';
import { nodeSettings } from './engine.ts';
import { newExchange } from './exchange.ts';
import { growFullHeap, growFullTables } from './tables.ts';

/** The source and the flags of the regular expressions in the bundle (builder/source/patterns.go). */
declare function perigeePatterns(): [source: string, flags: string][];

const { Response: WebResponse, RegExp: EngineRegExp, URL: WebURL } = globalThis; // the program may replace the globals

/** Steps that the modules in js/libraries add. They may compile, but must not run any code of the program. */
export const preparations: (() => unknown)[] = [];

/** Returns a function that reports whether optional work may continue. A large program must still start quickly. */
export function timeBudget(milliseconds: number): () => boolean {
  const deadline = now() + milliseconds;
  return () => now() < deadline;
}

const handlers: Handler[] = [
  (request) => new WebResponse(request.method + new WebURL(request.url).searchParams.get('a')),
  async (request) => new WebResponse(await request.text(), { headers: { 'content-type': `${request.headers.get('host')}` } }),
  async () => WebResponse.json(await WebResponse.json({}, { status: 200 }).json()),
  () => {
    let chunks = 1;
    return new WebResponse(new ReadableStream({ pull: (controller) => (chunks-- ? controller.enqueue(new Uint8Array(1)) : controller.close()) }));
  },
  (request) => new WebResponse(new Uint8Array(1), { headers: [...request.headers, ...new Headers({ a: 'b', c: 'd' })] }),
  () => new WebResponse(new WebResponse('text').body, new WebResponse('')),
];

/** Calls the common built-in functions that the engine implements in JavaScript. */
function callBuiltins(): unknown[] {
  const same = <T>(value: T): T => value;
  const list = Array.from({ length: 2 }, (_, i) => i);
  for (const name of ['map', 'filter', 'forEach', 'find', 'findIndex', 'findLast', 'some', 'every', 'flatMap', 'reduce', 'toSorted'] as const) {
    (list[name] as (callback: unknown) => unknown)(same);
  }
  const map = new Map(Object.entries({ a: 1 }));
  const set = new Set(list);
  map.forEach(same);
  set.forEach(same);
  const text = 'a b';
  return [
    [...map, ...set, ...text, ...list.entries(), ...list.keys(), ...text.matchAll(/(a)/g)],
    [Array.from(set), Object.fromEntries(map), list.flat(), list.at(0), list.fill(0), new Uint8Array(list).slice()],
    [text.match(/(a)/), text.match(/a/g), text.search(/a/), text.split(/ /), text.split(' '), text.replaceAll('a', '')],
    [text.replace(/a/, ''), text.replace(/(a)/g, '$1'), text.replace(/(a)/g, same), text.replace('a', ''), text.replace('a', same)],
    [text.padStart(4), text.padEnd(4), text.repeat(2), text.slice(1), text.substring(1), text.concat(text), text.at(0), 'A'.toLowerCase()],
    Promise.all([Promise.resolve().finally(Object).catch(same)]),
  ];
}

/** The rehearsed requests have no client, so they skip this work. */
function describeClient(): void {
  const fields = { 'x-forwarded-for': '192.0.2.1', 'perigee-client-country': 'DE', 'perigee-client-region': 'fra', 'perigee-entry-region': 'fra' };
  clientHeaders(Object.entries(fields)).get('cf-ray');
}

/** The first object with a prototype builds its shapes. */
const createExchange = (): unknown => newExchange(undefined);

/** The engine shares compiled code among equal regular expressions for as long as one of them is alive. */
const compiledPatterns: RegExp[] = [];

function compilePatterns(): void {
  const hasTime = timeBudget(500);
  for (const [source, flags] of perigeePatterns()) {
    if (!hasTime()) return;
    try {
      const pattern = new EngineRegExp(source, flags);
      pattern.test('');
      compiledPatterns.push(pattern);
    } catch {
      // The bundler has mistaken other text for a regular expression.
    }
  }
}

/** More arrays than fit into the largest nursery. */
const maxGarbageBatches = 1000;

/**
 * Allocates garbage until the engine collects its nursery. If the nursery were nearly full in the snapshot, every
 * request would have to move the surviving objects of the startup.
 */
function emptyNursery(): void {
  const reads = host<number>('start.clockReads');
  for (let batch = 0; batch < maxGarbageBatches && host<number>('start.clockReads') === reads; batch++) {
    for (let i = 0; i < 100; i++) Array(100);
  }
}

export async function rehearse(): Promise<void> {
  for (const step of [compilePatterns, ...preparations, callBuiltins, describeClient, createExchange]) {
    try {
      await step();
    } catch {
      // An unknown version of a library is left to initialize itself in each request.
    }
  }
  for (const handler of handlers) {
    for (const method of ['GET', 'POST']) await dispatch(handler, 'http://localhost/?a=1', method);
  }
  growFullTables();
  if (nodeSettings) emptyNursery();
  growFullHeap();
}
