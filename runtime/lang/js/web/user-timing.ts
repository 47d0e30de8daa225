// performance.mark and performance.measure (https://www.w3.org/TR/user-timing/).
import { define, defineInterfaces } from './define.ts';
import { now } from './performance.ts';

class PerformanceEntry {
  constructor(readonly name: string, readonly entryType: string, readonly startTime: number, readonly duration: number, readonly detail: unknown = null) {}

  toJSON(): object {
    return { ...this };
  }
}

class PerformanceMark extends PerformanceEntry {
  constructor(name: string, options?: PerformanceMarkOptions) {
    super(`${name}`, 'mark', options?.startTime ?? now(), 0, options?.detail);
  }
}

class PerformanceMeasure extends PerformanceEntry {}

let entries: PerformanceEntry[] = [];

function record(entry: PerformanceEntry): PerformanceEntry {
  entries.push(entry);
  return entry;
}

const matching = (name?: string, type?: string) => (entry: PerformanceEntry) => entry.name === (name ?? entry.name) && entry.entryType === (type ?? entry.entryType);
const find = (name?: string, type?: string) => entries.filter(matching(name, type)).sort((a, b) => a.startTime - b.startTime);

function clear(name: string | undefined, type: string): void {
  entries = entries.filter((entry) => !matching(name, type)(entry));
}

function timeOf(mark: string | number | undefined): number | undefined {
  if (typeof mark !== 'string') return mark;
  const entry = entries.findLast(matching(mark, 'mark'));
  if (!entry) throw new DOMException(`The performance mark "${mark}" has not been set`, 'SyntaxError');
  return entry.startTime;
}

function measure(name: string, from?: string | PerformanceMeasureOptions, endMark?: string): PerformanceEntry {
  const options: PerformanceMeasureOptions = typeof from === 'string' ? { start: from } : (from ?? {});
  const { duration } = options;
  const given = timeOf(options.start);
  const end = timeOf(endMark ?? options.end) ?? (given !== undefined && duration !== undefined ? given + duration : now());
  const start = given ?? end - (duration ?? end);
  return record(new PerformanceMeasure(`${name}`, 'measure', start, end - start, options.detail));
}

defineInterfaces({ PerformanceEntry, PerformanceMark, PerformanceMeasure });
define(performance, {
  mark: (name: string, options?: PerformanceMarkOptions) => record(new PerformanceMark(name, options)),
  measure,
  getEntries: () => find(),
  getEntriesByName: find,
  getEntriesByType: (type: string) => find(undefined, type),
  clearMarks: (name?: string) => clear(name, 'mark'),
  clearMeasures: (name?: string) => clear(name, 'measure'),
  toJSON: () => ({ timeOrigin: performance.timeOrigin }),
});
