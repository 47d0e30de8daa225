// Stands for runtime/env.ts. The node declares two bindings in workerd's configuration.
import { env as workerdEnv } from 'workerd:workers';
import type { Env } from '../runtime/env.ts';

/** Returns a binding, and hides it from the program. */
function take(name: string): unknown {
  const value = workerdEnv[name];
  delete workerdEnv[name];
  delete process.env[name];
  return value;
}

/** Takes all HTTP requests, like a proxy. */
export const node = take('PERIGEE_NODE') as { fetch: typeof fetch };

export const env = JSON.parse(take('PERIGEE_ENV') as string) as Env;
Object.assign(process.env, env);
