// Next.js, as OpenNext builds it for Workers, imports its server and each page in the first request that needs them.
// This module imports them before the snapshot. The bundler makes the build's files call it
// (builder/source/libraries.go).
import { newContext, type Context } from '../runtime/dispatch.ts';
import { instance } from '../runtime/engine.ts';
import { env, type Env } from '../runtime/env.ts';
import { preloadSteps } from '../runtime/preload.ts';
import { timeBudget } from '../runtime/rehearsal.ts';

interface Server {
  prepare(): Promise<void>;
  getAppPathsManifest(): object | undefined;
  getPagesManifest(): object | undefined;
  findPageComponents(options: { page: string; isAppPath: boolean; query: object; params: object }): Promise<unknown>;
}

type RunInContext = (request: { url: string; cf: unknown }, env: Env, ctx: Context, task: () => Promise<unknown>) => Promise<unknown>;

/** The remaining pages of a large app are imported on first use. */
const pageMilliseconds = 3000;

/**
 * OpenNext keeps the origin of its first request in two places. Unless both are renewed, real requests would be served
 * as if for localhost, so a build that the hooks do not recognize gets no preloading and has its warm-up discarded.
 */
export const renewsOrigin = { context: false, middleware: false };
const isRecognized = (): boolean => renewsOrigin.context && renewsOrigin.middleware;

/** Reports whether the running request needs no random ID, because it is a warm-up request. */
export const needsNoID = (): boolean => instance.warming === true && isRecognized();

let server: Server | undefined;

export function setServer(created: Server): void {
  server = created;
}

export function preloadNext(runInContext: RunInContext, importServer: () => Promise<unknown>): void {
  if (!isRecognized()) return;
  const cf = new Proxy({}, { get: () => void (instance.missed = 'the request') });
  const add = (name: string, task: () => Promise<unknown>) => preloadSteps.push({ name, load: () => runInContext({ url: 'http://localhost/', cf }, env, newContext(), task) });
  add('the Next.js server', async () => {
    await importServer();
    await server?.prepare();
  });
  add('its Next.js page', importPages);
}

async function importPages(): Promise<void> {
  const hasTime = timeBudget(pageMilliseconds);
  for (const [manifest, isAppPath] of [[server?.getAppPathsManifest(), true], [server?.getPagesManifest(), false]] as const) {
    for (const page of Object.keys(manifest ?? {})) {
      if (hasTime()) await server?.findPageComponents({ page, isAppPath, query: {}, params: {} });
    }
  }
}
