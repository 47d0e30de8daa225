// GET /NAME/WORD adds a word to an object and lists its words. Objects whose names begin with "eu" have that jurisdiction.
import { DurableObject } from 'cloudflare:workers';

export class Room extends DurableObject {
  /** @param {string} word */
  async add(word) {
    await this.ctx.storage.put(word, true);
    return [...(await this.ctx.storage.list()).keys()].join('');
  }
}

export default {
  /** @param {Request} request @param {{ ROOMS: DurableObjectNamespace<Room> }} env */
  async fetch(request, env) {
    const [, name, word] = new URL(request.url).pathname.split('/');
    try {
      const rooms = name.startsWith('eu') ? env.ROOMS.jurisdiction('eu') : env.ROOMS;
      return new Response(await rooms.getByName(name).add(word));
    } catch (error) {
      return new Response(String(error), { status: 409 });
    }
  },
};
