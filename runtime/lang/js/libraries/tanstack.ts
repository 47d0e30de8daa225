// TanStack Start gets a router from the app for each request, which draws random keys for itself and for its location.
// A warm-up request does without them (builder/source/libraries.go).
import { instance } from '../runtime/engine.ts';

interface Router {
  tempLocationKey?: string;
}

let createsRouters = false;

/** Reports whether a router needs no random keys, because it ends with the running warm-up request. */
export const needsNoKey = (): boolean => createsRouters && instance.warming === true;

/** Calls the app's getRouter. */
export function getRouter(create: () => Router | Promise<Router>): Router | Promise<Router> {
  return instance.warming ? getWarmUpRouter(create) : create();
}

async function getWarmUpRouter(create: () => Router | Promise<Router>): Promise<Router> {
  createsRouters = true;
  const router = await create();
  // A router that the app reuses would keep the origin and the data of this request. A real key discards the warm-up.
  if (router === (await create())) router.tempLocationKey = `${Math.random()}`;
  return router;
}
