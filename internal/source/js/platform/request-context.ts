// The hook through which waitUntil() of @vercel/functions finds the current request.
//perigee:provides @vercel/request-context
import { context } from '../runtime/dispatch.ts';

Reflect.set(globalThis, Symbol.for('@vercel/request-context'), { get: () => context });
