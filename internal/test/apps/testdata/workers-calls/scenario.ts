// Makes bursts of random calls to one object, and returns everything that a program can observe of them.
import { context } from './context.ts';
import { bodyKinds, bodyOf, failures } from './subject.ts';
import { microtasks, Random, randomValue, show } from './values.ts';

// oxlint-disable-next-line no-explicit-any -- a stub has every member
type Stub = any;
type Call = (stub: Stub, label: string, random: Random) => unknown;

const bursts = 8;
const maxBurst = 6;
const failureKinds = Object.keys(failures);

const methodCalls: Record<string, Call> = {
  same: (stub, label, random) => stub.same(label, randomValue(random)),
  describe: (stub, label, random) => stub.describe(label, ...Array.from({ length: random.below(4) }, () => randomValue(random))),
  later: (stub, label, random) => stub.later(label, randomValue(random), random.below(4)),
  increment: (stub, label) => stub.increment(label),
  store: (stub, label, random) => stub.store(label, randomValue(random)),
  block: (stub, label) => stub.block(label),
  fail: (stub, label, random) => stub.fail(label, random.pick(failureKinds)),
  failLater: (stub, label, random) => stub.failLater(label, random.pick(failureKinds)),
  missing: (stub, _label, random) => stub[random.pick(['missing', 'ctx', '.log', 'two\nlines'])](),
  nothing: (stub) => stub.nothing(),
  relayed: (stub, label, random) => stub.relay(label, random.pick(['é', 'two\nlines']), randomValue(random)),
  property: (stub) => stub.property,
  pipelinedCall: (stub, label, random) => stub.counter(label).add(random.below(9)),
  pipelinedProperty: (stub, label) => stub.later(label, { a: label }, 1).a,
  callBack: (stub, label) => stub.callBack(label, (text: string) => `${text} called back`),
  uncloneableResult: (stub, label) => stub.uncloneable(label).catch((error: Error) => error.name),
  changedArgument(stub, label) {
    const argument = { changed: false };
    const result = stub.same(label, argument);
    argument.changed = true;
    return result;
  },
  awaitedTwice(stub, label) {
    const result = stub.same(label, {});
    return Promise.all([result, result.finally(() => {})]).then(([first, second]) => [first === second, Symbol.dispose in first]);
  },
};

const requests: Record<string, Call> = {
  body: (stub, label, random) => request(stub, `/body?label=${label}&option=${random.pick(bodyKinds)}`),
  json: (stub, label) => request(stub, `/json?label=${label}&option=1`),
  status: (stub, label, random) => request(stub, `/status?label=${label}&option=${random.pick([200, 204, 302, 404, 500])}`),
  thrown: (stub, label, random) => request(stub, `${random.pick(['/throw', '/reject'])}?label=${label}&option=${random.pick(failureKinds)}`),
  echo: (stub, label, random) => request(stub, `/a/../echo?label=${label}`, { method: random.pick(['POST', 'put']), headers: { 'X-A': ' 1 ' }, body: bodyOf(random.pick(bodyKinds)) }),
  async copied(stub, label) {
    const original = new Request(`https://object.example/echo?label=${label}`, { method: 'POST', body: 'once' });
    return [await describeResponse(await stub.fetch(original)), original.bodyUsed];
  },
};

/** Its second request would race with the other calls of a burst. */
const redirect: Call = (stub, label, random) => {
  const init = random.pick([undefined, { method: 'POST', body: Uint8Array.of(104, 105) }, { redirect: 'manual' }]);
  return request(stub, `/redirect?label=${label}&option=${random.pick([301, 303, 307])}`, init);
};

/** The results of these depend on the implementation. */
const unportableCalls: Record<string, Call> = {
  changingResult: (stub, label, random) => stub.changing(label, random.below(2) === 0),
  changingResponse: (stub, label, random) => request(stub, `/changing?label=${label}&option=${random.pick(['async', 'sync'])}`),
  // In workerd, some bursts with both this call and block never finish.
  pipelinedAhead: (stub, label, random) => stub.slowCounter(label).add(random.below(9)),
  thenable: (stub, label, random) => stub.thenable(label, randomValue(random)),
  uncloneableArgument: (stub, label) => turnsUntilRejected(stub.same(label, Symbol('s'))),
  callbackContext: (stub, label) => stub.callBack(label, () => context.getStore()),
  reserved: (stub) => stub.alarm(),
  invalidURL: (stub) => turnsUntilRejected(stub.fetch('http://')),
  aborted: (stub) => turnsUntilRejected(stub.fetch('http://object/', { signal: AbortSignal.abort() })),
  async reactions(stub, label, random) {
    const result = stub.later(label, 1, random.below(2));
    const order: string[] = [];
    await Promise.all([(async () => order.push(`await ${await result}`))(), ...['finally', 'then', 'catch'].map((name) => result[name](() => order.push(name)))]);
    return order;
  },
  async incomingHeaders(stub, label, random) {
    const headers = random.pick([undefined, { a: '1' }, [['content-type', 'b'], ['a', '1'], ['a', '2']]]);
    return (await stub.fetch(`http://object/headers?label=${label}`, random.pick([{ headers }, { headers, method: 'POST', body: 'text' }]))).text();
  },
  shape(stub, label) {
    const result = stub.same(label, 1);
    return [typeof result, 'then' in result, result.then === result.then, stub.same === stub.same, result instanceof Promise, String(result.toJSON)];
  },
  async responseShape(stub, label) {
    const response = await stub.fetch(`HTTP://Object:80/body?label=${label}&option=text#fragment`);
    const copy = response.clone();
    copy.headers.set('x-b', 'copy');
    return [response.url, response.type, [...response.headers], [...copy.headers], await copy.text(), await response.text(), await response.text().catch(String)];
  },
  async changedHeaders(stub, label) {
    const response = await stub.fetch(`http://object/json?label=${label}`);
    response.headers.set('x-b', 'changed');
  },
  async callerInStack(stub, label, random) {
    const call = random.pick([() => stub.fail(label, 'range'), () => stub.fetch(`http://object/throw?label=${label}&option=range`)]);
    const namedCaller = async () => await call();
    return (await namedCaller().catch((error) => error.stack)).includes('namedCaller');
  },
};

/** For a call that fails before it is sent. */
async function turnsUntilRejected(call: Promise<unknown>): Promise<unknown> {
  let failure: unknown;
  let turns = 0;
  call.catch((error) => (failure = error));
  for (; !failure && turns < 100; turns++) await undefined;
  return [turns, failure];
}

async function request(stub: Stub, path: string, init?: object): Promise<unknown> {
  return describeResponse(await stub.fetch(`https://object.example${path}`, init));
}

async function describeResponse(response: Response): Promise<unknown> {
  const { status, statusText, redirected, headers } = response;
  const fields = [headers.get('content-type'), headers.get('x-b'), headers.getSetCookie()];
  return [status, statusText === 'Chosen', redirected, fields, (await response.bytes()).length];
}

async function observe(call: () => unknown): Promise<unknown> {
  try {
    const value = await call();
    return [show(value), context.getStore()];
  } catch (error) {
    return ['threw', show(error), (error as { remote?: boolean }).remote, context.getStore()];
  }
}

/** With exact, the result also has what only two releases of Perigee have in common. */
export async function runScenario(namespace: DurableObjectNamespace, seed: number, exact: boolean): Promise<unknown> {
  const random = new Random(Math.imul(seed, 0x9e3779b1));
  const stub: Stub = namespace.get(namespace.newUniqueId());
  // workerd keeps the order among method calls and among requests, but not between the two.
  const tables = exact ? [{ ...methodCalls, ...requests, ...unportableCalls }] : [methodCalls, methodCalls, requests];
  const outcomes: unknown[] = [];

  for (let burst = 0; burst < bursts; burst++) {
    const isRedirect = random.below(8) === 0;
    const table: Record<string, Call> = isRedirect ? { redirect } : random.pick(tables);
    const pending: Promise<unknown>[] = [];
    for (let left = isRedirect ? 1 : 1 + random.below(maxBurst); left > 0; left--) {
      const name = random.pick(Object.keys(table));
      const label = `${burst}.${pending.length}.${name}`;
      pending.push(context.run(label, async () => [label, await observe(() => table[name](stub, label, random))]));
      if (random.below(3) === 0) await microtasks(random.below(4));
    }
    outcomes.push(...(await Promise.all(pending)));
  }
  return { outcomes, log: await stub.log() };
}
