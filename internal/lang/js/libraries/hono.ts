// Hono builds its route matcher in the first request. This module builds it before the snapshot, and exercises Hono's
// request path with an app of its own. The bundler calls prepare when Hono is loaded (internal/builder/source/libraries.go).
import type { Handler } from '../runtime/dispatch.ts';
import { preparations, rehearseHandler, timeBudget } from '../runtime/rehearsal.ts';

type Route = [method: string, path: string, handler: unknown];

interface Router {
  name: string;
  add(...route: Route): void;
  match(method: string, path: string): unknown;
}

interface Context {
  req: { query(name?: string): unknown; param(name?: string): unknown; header(name: string): unknown };
  header(name: string, value: string): void;
  json(value: unknown): Response;
  text(value: string): Response;
}

interface App {
  router: Router;
  fetch: Handler;
  all(path: string, handler: (c: Context, next: () => Promise<void>) => unknown): App;
}

export function prepare(Hono: new () => App): void {
  const prototype = Object.getPrototypeOf(new Hono().router) as Router;
  const { add } = prototype;
  let routers: Map<Router, Route[]> | undefined = new Map();
  prototype.add = function (this: Router, ...route) {
    add.apply(this, route);
    if (routers && !routers.get(this)?.push(route)) routers.set(this, [route]);
  };

  preparations.push(async () => {
    // The app that serves requests has the most routes, because it includes those of its sub-apps.
    const found = [...routers!].sort((a, b) => b[1].length - a[1].length);
    routers = undefined;
    prototype.add = add;
    const hasTime = timeBudget(500);
    for (const [router, routes] of found) {
      if (!Object.hasOwn(router, 'match') && hasTime()) prebuild(router, routes, new Hono().router);
    }
    const app = new Hono()
      .all('/json', (c) => c.json([c.req.query(), c.req.query('a'), c.req.header('accept')]))
      .all('/text/*', (c, next) => next().then(() => c.header('vary', 'origin')))
      .all('/text/:id', (c) => c.text(`${c.req.param('id')}${c.req.param()}`));
    for (const path of ['/json?a=1', '/text/1']) await rehearseHandler(app.fetch, path);
  });
}

/** A router rejects new routes once it has matched. So a copy does the matching, until the program adds a route. */
function prebuild(router: Router, routes: Route[], copy: Router): void {
  for (const route of routes) copy.add(...route);
  for (const method of new Set(['GET', ...routes.map((route) => route[0])])) copy.match(method, '/-');
  const { name } = router;
  router.name = copy.name;
  router.match = copy.match.bind(copy);
  router.add = (...route) => {
    for (const method of ['match', 'add']) Reflect.deleteProperty(router, method);
    router.name = name;
    router.add(...route);
  };
}
