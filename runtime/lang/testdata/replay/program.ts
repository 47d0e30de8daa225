// Random programs, and an interpreter that runs them as a Workflow.
import { bindFrame } from './js/runtime/async-context.ts';
import type { Machine } from './machine.ts';

/** Returns a random integer below a limit. */
export type Random = (limit: number) => number;

export function seeded(seed: number): Random {
  let state = Math.imul(seed, 0x9e3779b9);
  return (limit) => {
    state = (state + 0x6d2b79f5) | 0;
    let bits = Math.imul(state ^ (state >>> 15), state | 1);
    bits ^= bits + Math.imul(bits ^ (bits >>> 7), bits | 61);
    return ((bits ^ (bits >>> 14)) >>> 0) % limit;
  };
}

/** How a callback waits before its inner steps: not at all, for its own call, or for one that it shares with other callbacks. */
type Call = 'none' | 'own' | 'shared';

/** A name of '' is unique. hops is the number of jobs that pass before the program goes on. */
export type Statement =
  | { kind: 'do'; name: string; hops: number; call: Call; seconds: number; failures: number; retries: number; body: Statement[] }
  | { kind: 'sleep' | 'event'; name: string; hops: number; seconds: number }
  | { kind: 'all' | 'race' | 'if'; branches: Statement[][] }
  | { kind: 'loop' | 'try' | 'afterCall'; body: Statement[] };

export interface Features {
  branches: boolean;
  repeatedNames: boolean;
  outerRetries: boolean;
  callsOutsideSteps: boolean;
}

export const eventTypes = ['x', 'y'];

export function generate(random: Random, features: Features): Statement[] {
  let left = 3 + random(14);
  const pick = <T>(...choices: T[]): T => choices[random(choices.length)];
  const name = (): string => (features.repeatedNames ? pick('a', 'a', 'b', '') : '');
  const block = (depth: number, isInner: boolean): Statement[] => Array.from({ length: 1 + random(3) }, () => statement(depth + 1, isInner));

  function step(body: Statement[], stepName = name()): Statement {
    const retries = body.length > 0 && !features.outerRetries ? 0 : pick(0, 1, 2, 2);
    const call = pick<Call>('none', 'own', 'own', 'shared');
    return { kind: 'do', name: stepName, hops: pick(0, 0, 1, 4, 20), call, seconds: random(5), failures: pick(0, 0, 0, 0, 1, 2), retries, body };
  }

  function statement(depth: number, isInner: boolean): Statement {
    const kind = left-- > 0 && depth < 4 ? pick('do', 'sleep', 'event', 'outer', 'outer', 'all', 'all', 'race', 'race', 'if', 'loop', 'try', 'afterCall') : pick('do', 'do', 'sleep');
    if (kind === 'sleep' || kind === 'event') return { kind, name: name(), hops: pick(0, 0, 2), seconds: random(8) };
    if (kind === 'outer') return step(block(depth, true));
    if (kind === 'loop' || kind === 'try') return { kind, body: block(depth, isInner) };
    if (kind === 'afterCall' && features.callsOutsideSteps && !isInner) return { kind, body: [step([], '')] };
    if (kind === 'do' || kind === 'afterCall' || !features.branches) return step([]);
    return { kind: kind as 'all' | 'race' | 'if', branches: Array.from({ length: pick(2, 2, 3) }, () => block(depth, isInner)) };
  }

  return Array.from({ length: 2 + random(3) }, () => ({ kind: 'try', body: block(0, false) }));
}

export interface Steps {
  do(name: string, config: object, callback: (ctx: { attempt: number }) => Promise<string>): Promise<string>;
  sleep(name: string, duration: number): Promise<void>;
  waitForEvent(name: string, options: { type: string; timeout: number }): Promise<{ payload: string }>;
}

/** run(), or one attempt of a callback. */
interface Caller {
  outer?: Caller;
  /** The steps that have ended, which its branches share. */
  trace: string[];
  hasEnded?: boolean;
  isSharing?: boolean;
}

/**
 * What a program calls. A call that a replay interrupts ends at its original time when it is made again, so that the replay does
 * not change what happens when. Durations are whole seconds, and each call ends at a millisecond of its own, so none ties with a wait.
 */
export class World {
  readonly effects: string[] = [];
  /** The labels of steps that have run although their results were stored, and of those that got a wrong result. */
  readonly repeated: string[] = [];
  readonly wrong: string[] = [];
  /** The trace of run() in each pass. */
  readonly traces: string[][] = [];
  readonly #machine: Machine;
  /** The times at which the calls end, by label. */
  readonly #calls = new Map<string, number>();
  #callCount = 0;
  #outsideCalls = 0;
  #callbacks = new Set<Caller>();
  #shared = new Map<number, Promise<void>>();

  constructor(machine: Machine) {
    this.#machine = machine;
  }

  /**
   * Reports whether a replay would change when an interrupted call ends. One outside of steps is made again only when the instance
   * wakes, and one that has outlasted its outer step only in the next attempt. Callbacks that share one may swap their places.
   */
  get wouldDelayCall(): boolean {
    const callbacks = [...this.#callbacks];
    return this.#outsideCalls > 0 || callbacks.some(({ outer }) => outer!.hasEnded) || callbacks.filter(({ isSharing }) => isSharing).length > 1;
  }

  async run(program: Statement[], step: Steps): Promise<string[]> {
    const caller = { trace: [] };
    this.traces.push(caller.trace);
    this.#callbacks = new Set();
    this.#shared = new Map();
    this.#outsideCalls = 0;
    await this.#block(program, '', caller, step);
    return caller.trace;
  }

  async #block(body: Statement[], path: string, caller: Caller, step: Steps): Promise<void> {
    for (const [i, statement] of body.entries()) await this.#statement(statement, `${path}/${i}`, caller, step);
  }

  async #statement(s: Statement, label: string, caller: Caller, step: Steps): Promise<unknown> {
    const block = (body: Statement[], i: number): Promise<void> => this.#block(body, `${label}.${i}`, caller, step);
    const endAfter = async (hops: number, text: string): Promise<void> => {
      for (let i = 0; i < hops; i++) await (i % 2 ? null : Promise.resolve());
      caller.trace.push(text);
    };

    switch (s.kind) {
      case 'all': return Promise.all(s.branches.map(block));
      case 'race': return caller.trace.push(`${label} won by ${await Promise.race(s.branches.map((body, i) => block(body, i).then(() => i)))}`);
      case 'if': return block(s.branches[caller.trace.length % 2], caller.trace.length % 2);
      case 'loop': return block(s.body, 0).then(() => block(s.body, 1));
      case 'try': return block(s.body, 0).catch((error: Error) => caller.trace.push(`${label} caught ${error.message}`));
      case 'afterCall':
        this.#outsideCalls++;
        await this.#call(this.#endOf(label, 1));
        this.#outsideCalls--;
        return this.#block(s.body, label, caller, step);
      case 'sleep':
        await step.sleep(s.name || label, s.seconds * 1000);
        return endAfter(s.hops, label);
      case 'event': {
        const { payload } = await step.waitForEvent(s.name || label, { type: eventTypes[s.seconds % 2], timeout: (s.seconds + 1) * 2000 });
        return endAfter(s.hops, `${label} got ${payload}`);
      }
      case 'do': {
        const input = s.name && caller.trace.at(-1);
        const result = await step.do(s.name || label, { retries: { limit: s.retries, delay: 1000 } }, ({ attempt }) => this.#callback(s, label, `${attempt} after ${input}`, attempt, caller, step));
        if (result !== label) this.wrong.push(`${label} got the result of ${result}`);
        return endAfter(s.hops, label);
      }
    }
  }

  async #callback(s: Statement & { kind: 'do' }, label: string, details: string, attempt: number, outer: Caller, step: Steps): Promise<string> {
    if (this.#machine.results.has(label)) this.repeated.push(label);
    if (!this.#calls.has(label)) this.effects.push(`${this.#machine.now}: ${label}, attempt ${details}`);
    const end = this.#endOf(label, s.seconds);
    const caller: Caller = { outer, trace: [], isSharing: s.call === 'shared' };
    this.#callbacks.add(caller);

    try {
      if (s.call === 'own') await this.#call(end);
      if (s.call === 'shared') await this.#sharedCall(end);
      caller.isSharing = false;
      for (let i = 0; i < s.hops; i++) await null;
      await this.#block(s.body, label, caller, step);
      if (attempt <= s.failures) throw new Error(label);
      return label;
    } finally {
      caller.hasEnded = true;
      this.#callbacks.delete(caller);
      this.#calls.delete(label);
    }
  }

  #endOf(label: string, seconds: number): number {
    if (!this.#calls.has(label)) this.#calls.set(label, (Math.floor(this.#machine.now / 1000) + seconds + 1) * 1000 + (++this.#callCount % 900) + 1);
    return this.#calls.get(label)!;
  }

  /** Even a call that is due takes some tasks. Like timers and RPC, they enter the frame of their caller. */
  async #call(end: number): Promise<void> {
    for (let i = 0; i < 4; i++) await new Promise<void>((resolve) => this.#machine.at(end, bindFrame(resolve)));
  }

  /** Callbacks go on together. An odd period keeps that from tying with the waits that earlier ones have begun. */
  #sharedCall(earliest: number): Promise<void> {
    const period = 4001;
    const end = Math.ceil(earliest / period) * period + 0.5;
    if (!this.#shared.has(end)) this.#shared.set(end, this.#call(end));
    return this.#shared.get(end)!;
  }
}
