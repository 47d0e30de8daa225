// The Analytics Engine binding. It logs each data point as a line of JSON.
import { bind } from './config.ts';

// The limits of Workers.
const maxIndexes = 1;
const maxFields = 20;

const decoder = new TextDecoder();

bind('analytics', ({ name, resource }): Perigee.AnalyticsEngineDataset => ({
  writeDataPoint(point) {
    function field(key: keyof Perigee.DataPoint, limit: number): unknown[] {
      const values = point?.[key] ?? [];
      if (!Array.isArray(values) || values.length > limit) throw new TypeError(`${name}.writeDataPoint(): ${key} must be an array with a length of at most ${limit}`);
      return values;
    }

    console.log(JSON.stringify({
      dataset: resource,
      indexes: field('indexes', maxIndexes).map(toText),
      blobs: field('blobs', maxFields).map(toText),
      doubles: field('doubles', maxFields).map(Number),
    }));
  },
}));

function toText(value: unknown): string | null {
  if (value instanceof ArrayBuffer || ArrayBuffer.isView(value)) return decoder.decode(value as ArrayBuffer);
  return value == null ? null : String(value);
}
