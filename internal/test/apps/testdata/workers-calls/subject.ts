// The object that scenario.ts calls. It logs each call when it begins.
import { DurableObject, RpcTarget } from 'cloudflare:workers';
import { context } from './context.ts';
import { microtasks, show } from './values.ts';

class Counter extends RpcTarget {
  #count = 0;

  add(n: number): number {
    return (this.#count += n);
  }
}

export const failures: Record<string, () => unknown> = {
  range: () => new RangeError('too far: é'),
  plain: () => new Error('two\nlines'),
  type: () => new TypeError(''),
};

const bodies: Record<string, () => BodyInit | null> = {
  none: () => null,
  empty: () => '',
  text: () => '\ufeff"é\n😀',
  long: () => 'long'.repeat(20_000),
  bytes: () => Uint8Array.of(104, 105),
  stream: () => new Response('streamed').body,
};

export const bodyKinds = Object.keys(bodies);
export const bodyOf = (kind: string): BodyInit | null => bodies[kind]();

export class Subject extends DurableObject {
  #log: string[] = [];

  #begin(label: string): void {
    this.#log.push(`${label} in ${context.getStore()}`);
  }

  log(): string[] {
    return this.#log;
  }

  nothing(): void {
    this.#begin('nothing');
  }

  /** An object is a caller too. */
  relay(label: string, name: string, value: unknown): Promise<unknown> {
    this.#begin(label);
    return context.run(label, async () => [await this.ctx.exports.Subject.getByName(name).same(label, value), context.getStore()]);
  }

  get property(): unknown {
    return { nested: 42 };
  }

  same(label: string, value: unknown): unknown {
    this.#begin(label);
    return value;
  }

  describe(label: string, ...args: unknown[]): unknown {
    this.#begin(label);
    return show(args);
  }

  async later(label: string, value: unknown, turns: number): Promise<unknown> {
    this.#begin(label);
    await microtasks(turns);
    return value;
  }

  thenable(label: string, value: unknown): unknown {
    this.#begin(label);
    // oxlint-disable-next-line no-thenable -- query builders return such objects
    return { then: (resolve: (value: unknown) => void) => resolve(value) };
  }

  /** The input gate keeps other calls from running between the read and the write. */
  increment(label: string): Promise<unknown> {
    this.#begin(label);
    return context.run(label, async () => {
      const count = ((await this.ctx.storage.get<number>('count')) ?? 0) + 1;
      await this.ctx.storage.put('count', count);
      return [count, context.getStore()];
    });
  }

  async store(label: string, value: unknown): Promise<unknown> {
    this.#begin(label);
    await this.ctx.storage.put(label, [value]);
    return [await this.ctx.storage.get(label), await this.ctx.storage.get('absent')];
  }

  block(label: string): Promise<void> {
    this.#begin(label);
    return this.ctx.blockConcurrencyWhile(async () => {
      await new Promise((resolve) => setTimeout(resolve, 2));
      this.#log.push(`${label} ends`);
    });
  }

  fail(label: string, kind: string): never {
    this.#begin(label);
    throw failures[kind]();
  }

  async failLater(label: string, kind: string): Promise<never> {
    this.#begin(label);
    await microtasks(1);
    throw failures[kind]();
  }

  uncloneable(label: string): unknown {
    this.#begin(label);
    return [new WeakMap()];
  }

  async counter(label: string): Promise<Counter> {
    this.#begin(label);
    return new Counter();
  }

  /** A call on its result arrives while it is still running. */
  async slowCounter(label: string): Promise<Counter> {
    this.#begin(label);
    await new Promise((resolve) => setTimeout(resolve, 2));
    return new Counter();
  }

  async callBack(label: string, callback: (text: string) => unknown): Promise<unknown> {
    this.#begin(label);
    return await callback(label);
  }

  /** The result counts the microtasks that run before it is cloned. */
  changing(label: string, isAsync: boolean): unknown {
    this.#begin(label);
    const result = { turns: 0 };
    const count = (): unknown => ++result.turns < 20 && Promise.resolve().then(count);
    count();
    return isAsync ? Promise.resolve(result) : result;
  }

  fetch(request: Request): Response | Promise<Response> {
    const { pathname, searchParams } = new URL(request.url);
    const option = searchParams.get('option')!;
    this.#begin(`${searchParams.get('label')} ${pathname}`);
    switch (pathname) {
      case '/body': return new Response(bodyOf(option));
      case '/headers': return Response.json([...request.headers]);
      case '/json': return Response.json({ option });
      case '/status': return new Response(null, { status: Number(option), statusText: 'Chosen', headers: [['set-cookie', 'a=1'], ['set-cookie', 'b=2'], ['x-b', '2']] });
      case '/redirect': return Response.redirect(`https://other.example/echo?label=${searchParams.get('label')}`, Number(option));
      case '/throw': throw failures[option]();
      case '/reject': return Promise.reject(failures[option]());
      case '/changing': return changingResponse(option === 'async');
      default: return echo(request);
    }
  }
}

/** A header counts the microtasks that run before the response is sent. */
function changingResponse(isAsync: boolean): Response | Promise<Response> {
  const response = new Response('changing');
  let turns = 0;
  const count = (): unknown => {
    response.headers.set('x-b', `${++turns}`);
    return turns < 20 && Promise.resolve().then(count);
  };
  count();
  return isAsync ? Promise.resolve(response) : response;
}

async function echo(request: Request): Promise<Response> {
  const { method, url, headers } = request;
  return Response.json([method, url, headers.get('x-a'), headers.get('content-type'), show(await request.text())]);
}
