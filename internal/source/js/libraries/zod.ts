// Zod 4 analyzes each object schema and generates a parser for it on first use, which costs as much as dozens of
// validations. The bundler calls prepare when Zod is loaded (internal/source/libraries.go).
import { nodeSettings } from '../runtime/engine.ts';
import { preparations, timeBudget } from '../runtime/rehearsal.ts';

interface Schema {
  _zod: { def?: { type?: string }; parse?(payload: { value: unknown; issues: unknown[] }, context: { async: boolean }): unknown };
}

interface Config {
  jitless?: boolean;
  /** Recent versions call this with each new schema. */
  postProcessor?: (schema: Schema) => void;
}

function stop(): never {
  throw undefined;
}

/** Ends a parse at its first look at the input, so no refinement, transform or default of the program runs. */
const unreadable = new Proxy({}, { get: stop, has: stop, ownKeys: stop });

export function prepare(config: Config): void {
  if (nodeSettings?.shared) return; // The instance keeps what its first request builds.
  config.jitless ??= true; // Zod also uses its interpreting parser on Workers.
  const schemas: Schema[] = [];
  const collect = (schema: Schema): void => void (schema._zod.def?.type === 'object' && schemas.push(schema));
  config.postProcessor ??= collect;

  preparations.push(() => {
    if (config.postProcessor === collect) delete config.postProcessor;
    const hasTime = timeBudget(500);
    for (const schema of schemas.splice(0).reverse()) {
      try {
        if (hasTime()) schema._zod.parse?.({ value: unreadable, issues: [] }, { async: false });
      } catch {
        // The analysis is complete.
      }
    }
  });
}
