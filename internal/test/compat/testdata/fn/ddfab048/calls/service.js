// GET /call uses a method, a property, an exception and the fetch handler of the other function.
import { WorkerEntrypoint } from 'cloudflare:workers';

export default class extends WorkerEntrypoint {
  /** @param {Date} date */
  time(date) { return date.getTime(); }
  get product() { return 'tea'; }
  fail() { throw new RangeError('too many'); }

  /** @param {Request} request */
  async fetch({ url }) {
    if (!url.endsWith('/call')) return new Response(url);
    const { OTHER } = this.env;
    const response = await OTHER.fetch('https://shop.example/a');
    return new Response([await OTHER.time(new Date(5)), await OTHER.product, await OTHER.fail().catch((error) => error.name), await response.text()].join(' '));
  }
}
