// The hook through which waitUntil() of @vercel/functions finds the current request.
import { currentContext } from '../runtime/dispatch.ts';

Reflect.set(globalThis, Symbol.for('@vercel/request-context'), { get: currentContext });
