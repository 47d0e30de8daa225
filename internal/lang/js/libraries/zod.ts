// Zod 4 analyzes each object schema and generates a parser for it on first use, which costs as much as dozens of
// validations. The bundler calls prepare when Zod is loaded (internal/builder/source/libraries.go).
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

/** The properties in which optional(), pipe(), union() and similar schemas hold other schemas. */
const wrapperKeys = ['innerType', 'in', 'out', 'options', 'left', 'right'];

function stop(): never {
  throw undefined;
}

/** Ends a parse at its first look at the input, so no refinement, transform or default of the program runs. */
const unreadable = new Proxy({}, { get: stop, has: stop, ownKeys: stop });

function isSchema(value: unknown): value is Schema {
  return typeof value === 'object' && value !== null && '_zod' in value;
}

/** Reports whether a schema is z.lazy() or wraps one. Zod resolves it to learn whether a field is optional. */
function isLazy(value: unknown): boolean {
  if (Array.isArray(value)) return value.some(isLazy);
  if (!isSchema(value)) return false;
  const { def = {} } = value._zod;
  if (def.type === 'object' || def.type === 'array') return false; // never optional, whatever they contain
  return def.type === 'lazy' || wrapperKeys.some((key) => isLazy(Reflect.get(def, key)));
}

/** Reports whether the analysis of an object schema would call a function of the program, whose result Zod keeps. */
function hasDeferredFields(schema: Schema): boolean {
  const property = Object.getOwnPropertyDescriptor(schema._zod.def, 'shape');
  const shape: object | undefined = property?.get ? Reflect.get(property.get, 'raw') : property?.value;
  return !shape || Reflect.ownKeys(shape).some((key) => {
    const field = Object.getOwnPropertyDescriptor(shape, key)!;
    return field.get !== undefined || isLazy(field.value);
  });
}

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
        if (hasTime() && !hasDeferredFields(schema)) schema._zod.parse?.({ value: unreadable, issues: [] }, { async: false });
      } catch {
        // The analysis is complete.
      }
    }
  });
}
