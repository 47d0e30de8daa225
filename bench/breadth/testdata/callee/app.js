import { WorkerEntrypoint } from 'cloudflare:workers';

export default class extends WorkerEntrypoint {
  async fetch(request) {
    return new Response(await request.text());
  }

  echo(message) {
    return message;
  }
}
