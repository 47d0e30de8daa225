// Finds the record that belongs to a call of a step.
//
// All steps with the same type and name share one sequence of counts, in the order in which they began. A replay does not call
// the steps inside a finished one, so the n-th call of a caller gets the n-th record of that caller, and not the count n.
import { outermost, readStep, writeStep, type Step } from './history.ts';
import { renew } from './pass.ts';
import type { StepType } from './protocol.ts';
import type { Scope } from './scope.ts';

/** Passing over this many records uses a small part of the fuel of an event. */
const recordsPerEvent = 500;

export class Numbering {
  /** The number of recorded steps that this pass has not read. */
  #unread: number;
  /** The highest count that has been read or given out, by type and name. */
  readonly #latest = new Map<string, number>();
  /** The counts of inner steps, by the position of their outer step, type and name. */
  readonly #inner = new Map<string, number[]>();
  /** The other records that the search for an inner step has passed over, by type and name. */
  readonly #unclaimed = new Map<string, Pick<Step, 'count' | 'position' | 'outer'>[]>();

  constructor(recorded: number) {
    this.#unread = recorded;
  }

  /** Returns a step that has not started if there is no record. The caller must store it before the next call. */
  find(scope: Scope | undefined, type: StepType, name: string): Step {
    const id = `${type}/${name}`;
    if (!scope) {
      const count = this.#unclaimed.get(id)?.shift()?.count;
      return count ? readStep({ type, name, count })! : this.#search(id, type, name, undefined);
    }

    const outer = scope.step;
    const counts = listOf(this.#inner, `${outer.position}/${id}`);
    const index = scope.countCall(id);
    if (index < counts.length) return readStep({ type, name, count: counts[index] })!;

    const unclaimed = this.#unclaimed.get(id) ?? [];
    const at = unclaimed.findIndex((record) => belongsTo(record, outer));
    const step = at < 0 ? this.#search(id, type, name, outer) : readStep({ type, name, count: unclaimed.splice(at, 1)[0].count })!;
    if (step.outer === undefined) {
      step.outer = outer.position;
      writeStep(step);
    }
    counts.push(step.count);
    return step;
  }

  /** Reads on until a record belongs to the caller, or there are no more. */
  #search(id: string, type: StepType, name: string, outer: Step | undefined): Step {
    for (let passed = 1; ; passed++) {
      const count = (this.#latest.get(id) ?? 0) + 1;
      this.#latest.set(id, count);
      const step = { type, name, count, outer: outer ? outer.position : outermost, position: 0, started: 0 };
      const record = this.#unread > 0 ? readStep(step) : undefined;
      if (!record) return step;

      this.#unread--;
      if (belongsTo(record, outer)) return record;
      if (belongsTo(record, undefined)) listOf(this.#unclaimed, id).push({ count, position: record.position, outer: record.outer });
      else listOf(this.#inner, `${record.outer}/${id}`).push(count);
      if (passed % recordsPerEvent === 0) renew();
    }
  }
}

/** A record that does not name its caller can belong to run(), or to any step that began before it. */
function belongsTo(record: Pick<Step, 'position' | 'outer'>, outer: Step | undefined): boolean {
  if (record.outer === undefined) return !outer || outer.position < record.position;
  return record.outer === (outer ? outer.position : outermost);
}

function listOf<T>(lists: Map<string, T[]>, key: string): T[] {
  let list = lists.get(key);
  if (!list) lists.set(key, (list = []));
  return list;
}
