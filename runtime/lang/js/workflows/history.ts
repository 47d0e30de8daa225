// The stored state of an instance. Fields and keys may be added, but never changed:
//
//   run                      Run
//   params, output           encoded values
//   step/TYPE/COUNT/NAME     Step
//   result/TYPE/COUNT/NAME   an encoded result that is too long for its Step
//   event/"TYPE"/NUMBER      an Event that no step has taken yet
//   call/TOKEN               marks a request that must not take effect twice
//   crash                    why the object has crashed; the node and memory.ts write it
//   shortage                 the node has ended the object for its own lack of memory, and has written this
//
// Records are JSON, in the format that ctx.storage reads too. The host calls are made directly, which halves the cost of a step.
import { host, prepare } from '../host.ts';
import type { Failure, Retention, Schedule, Status, StepType } from './protocol.ts';

/** All times are in Unix milliseconds. */
export interface Run {
  /** A deleted instance keeps this record until the index has dropped it. */
  status: Status | 'deleted';
  created: number;
  /** When it was last created, resumed or restarted. A later restore pauses it. */
  confirmed: number;
  ended?: number;
  wakes?: number;
  error?: Failure;
  retention?: Retention;
  schedule?: Schedule;

  pausedBy?: 'user' | 'restore';
  pausedAt?: number;
  /** The duration of the earlier pauses, by which every wait is extended. */
  pausedFor: number;

  /** These count the steps that have begun, the events, and the executions of run(). */
  begun: number;
  events: number;
  passes: number;
  /** The number of callbacks that are running. It is stored when one begins, so the stored number may be too high. */
  running: number;
  /** The latest pass that has exceeded a limit. */
  crash?: { pass: number; message: string };
  /** The latest pass that a shortage of the node has ended. */
  shortage?: number;
  /** The order of the last step of run() itself that has ended. The stored one may be too low while no step is open. */
  reached?: number;
  /** Up to this order, a replay does not wait for steps that run() no longer calls. */
  skipped?: number;
  /** Identifies what the index knows. */
  indexed?: string;
}

export interface Attempt {
  number: number;
  started: number;
  ended?: number;
  error?: Failure;
}

export interface Step {
  type: StepType;
  name: string;
  /** Tells apart the steps with the same type and name, from 1. */
  count: number;
  /** The value of Run.begun when it began. */
  position: number;
  /** The position of the step whose callback has called it, or outermost. Bundles of 0.10 do not record it. */
  outer?: number;
  /** Is greater for a step that has ended later. */
  order?: number;
  /** For a step of run() itself, the order of the one that has ended before it. */
  after?: number;
  started: number;
  ended?: number;
  /** The end of its wait, minus Run.pausedFor. */
  due?: number;
  eventType?: string;
  /** Encoded. If isLong is set, this is only the beginning. */
  result?: string;
  isLong?: boolean;
  sensitive?: boolean;
  error?: Failure;
  /** It has failed together with an attempt of its outer step, so the next attempt runs it again. */
  again?: boolean;

  /** The latest ones. */
  attempts?: Attempt[];
  /** The pass in which its callback is running. */
  pass?: number;
  /** Those since its last attempt has failed. */
  interruptions?: number;
}

export interface Event {
  time: number;
  /** Encoded. */
  payload: string;
}

/** The value of Step.outer for the steps of run() itself. */
export const outermost = -1;
export const maxShortResult = 1024;
const pageSize = 500;

const hostGet = prepare<string | null>('storage.get');
const hostPut = prepare('storage.put', false);
const hostList = prepare<string>('storage.list');

export const remove = prepare<boolean>('storage.delete');
export const readEncoded = (key: string): string | undefined => hostGet(key) ?? undefined;
export const writeEncoded = (key: string, text: string): void => void hostPut(`${JSON.stringify(key)}\n${text}\n`);
export const write = (key: string, record: unknown): void => writeEncoded(key, `1${JSON.stringify(record)}`);
export const removeAll = (): void => void host('storage.deleteAll', false);

export function read<T>(key: string): T | undefined {
  const text = hostGet(key);
  return text === null ? undefined : (JSON.parse(text.slice(1)) as T);
}

/** Yields the records with a prefix, in the order of their keys. */
export function* records<T>(prefix: string, limit = pageSize): Generator<[string, T]> {
  for (let startAfter: string | undefined; ; ) {
    const texts = JSON.parse(hostList(JSON.stringify({ prefix, startAfter, limit }))) as string[];
    for (let i = 0; i < texts.length; i += 2) yield [(startAfter = texts[i]), JSON.parse(texts[i + 1].slice(1)) as T];
    if (texts.length < 2 * limit) return;
    host('workflow.renew'); // a long history needs more than the fuel of one event
  }
}

type StepId = Pick<Step, 'type' | 'name' | 'count'>;

const suffix = ({ type, count, name }: StepId): string => `${type}/${count}/${name}`;

export const readStep = (id: StepId): Step | undefined => read<Step>(`step/${suffix(id)}`);
export const readResult = (step: Step): string | undefined => (step.isLong ? readEncoded(`result/${suffix(step)}`) : step.result);

export const writeStep = (step: Step): void => write(`step/${suffix(step)}`, step);
/** Like write, without the cost of encoding the key. */
export const writeRun = (run: Run): void => void hostPut(`"run"\n1${JSON.stringify(run)}\n`);

/** Sets the result of a step, which the caller must then write. */
export function setResult(step: Step, text: string): void {
  step.result = text;
  if (text.length <= maxShortResult) return;
  step.result = text.slice(0, maxShortResult);
  step.isLong = true;
  writeEncoded(`result/${suffix(step)}`, text);
}

/** Returns a step as if it had begun and not run. */
export const withoutOutcome = ({ type, name, count, outer, position, started }: Step): Step => ({ type, name, count, outer, position, started });

/** Deletes a step, those that began after it, and the waiting events. The steps around it lose their outcomes, to call it again. */
export function removeFrom({ position, outer = outermost }: Pick<Step, 'position' | 'outer'>): void {
  const earlier = new Map<number, Step>();
  for (const [key, step] of records<Step>('step/')) {
    if (step.position <= outer) earlier.set(step.position, withoutOutcome(step));
    if (step.position < position) continue;
    remove(key);
    if (step.isLong) remove(`result/${suffix(step)}`);
  }

  for (let step = earlier.get(outer); step; step = earlier.get(step.outer ?? outermost)) {
    writeStep(step);
    remove(`result/${suffix(step)}`);
  }
  for (const [key] of records('event/', 1)) remove(key);
  remove('output');
}

const eventPrefix = (type: string): string => `event/${JSON.stringify(type)}/`;

export function addEvent(run: Run, type: string, event: Event): void {
  write(eventPrefix(type) + `${++run.events}`.padStart(12, '0'), event);
}

export function oldestEvent(type: string): [string, Event] | undefined {
  return records<Event>(eventPrefix(type), 1).next().value as [string, Event] | undefined;
}
