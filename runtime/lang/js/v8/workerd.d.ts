/** workerd's own cloudflare:workers. Under that name, programs get Perigee's. */
declare module 'workerd:workers' {
  export const env: Record<string, unknown>;
  export function waitUntil(work: Promise<unknown>): void;
}
