// Hono compiles its routes in the first request. This module compiles them before the snapshot. The bundler makes Hono
// create its default router through precompiledRouter (builder/source/libraries.go).
//perigee:provides perigeeHonoRouter
import { preparations, timeBudget } from '../runtime/rehearsal.ts';
import { define } from '../web/define.ts';

type Route = [method: string, path: string, handler: unknown];

interface Router {
  name: string;
  readonly activeRouter: unknown;
  add(...route: Route): void;
  match(method: string, path: string): unknown;
}

/** The routers that the program has created during startup. */
let created: { router: Router; routes: Route[]; create: () => Router }[] | undefined = [];

function setMethod(router: Router, name: string, value: unknown): void {
  Object.defineProperty(router, name, { value, writable: true, configurable: true });
}

export function precompiledRouter(create: () => Router): Router {
  const router = create();
  if (!created || router.name !== 'SmartRouter') return router;
  const routes: Route[] = [];
  created.push({ router, routes, create });
  setMethod(router, 'add', (...route: Route) => {
    (Object.getPrototypeOf(router) as Router).add.apply(router, route);
    routes.push(route);
  });
  return router;
}

define(globalThis, { perigeeHonoRouter: precompiledRouter });

preparations.push(() => {
  // The app that serves requests has the most routes, because it includes those of its sub-apps.
  const found = created!.sort((a, b) => b.routes.length - a.routes.length);
  created = undefined;
  const hasTime = timeBudget(500);
  for (const { router, routes, create } of found) {
    if (!Object.hasOwn(router, 'match') && hasTime()) precompile(router, routes, create());
  }
});

/** A router changes when it first matches: it rejects new routes and has another name. So a copy is compiled instead. */
function precompile(router: Router, routes: Route[], copy: Router): void {
  for (const route of routes) copy.add(...route);
  for (const method of new Set(['GET', ...routes.map((route) => route[0])])) copy.match(method, '/-');
  setMethod(router, 'add', (...route: Route) => {
    for (const method of ['match', 'add']) Reflect.deleteProperty(router, method); // The copy is out of date.
    router.add(...route);
  });
  setMethod(router, 'match', (method: string, path: string) => {
    router.name = copy.name;
    router.match = copy.match.bind(copy);
    router.add = copy.add.bind(copy);
    Object.defineProperty(router, 'activeRouter', { get: () => copy.activeRouter, configurable: true });
    return copy.match(method, path);
  });
}
