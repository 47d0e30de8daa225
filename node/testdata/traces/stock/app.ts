import { WorkerEntrypoint } from 'cloudflare:workers';

export default class extends WorkerEntrypoint {
  async fetch(request: Request): Promise<Response> {
    return request.url.endsWith('/call') ? fetch('ORIGIN/') : new Response('ok');
  }

  count(item: string): number {
    return item.length;
  }
}
