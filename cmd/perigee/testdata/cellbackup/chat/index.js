import { DurableObject } from 'cloudflare:workers';

export class Room extends DurableObject {
  /** @param {string | undefined} value */
  async use(value) {
    if (value) await this.ctx.storage.put('value', value);
    return (await this.ctx.storage.get('value')) ?? 'empty';
  }
}

// /ROOM,ROOM reads rooms by name or ID, and /ROOM,ROOM/VALUE writes them.
export default {
  /** @param {Request} request @param {{ROOMS: DurableObjectNamespace<Room>}} env */
  async fetch(request, { ROOMS }) {
    const [, names, value] = new URL(request.url).pathname.split('/');
    if (!names) return new Response('ready');
    const results = names.split(',').map((name) => {
      const rooms = name.startsWith('eu-') ? ROOMS.jurisdiction('eu') : ROOMS;
      const id = name.length === 64 ? rooms.idFromString(name) : rooms.idFromName(name);
      return rooms.get(id).use(value).catch(String);
    });
    return new Response((await Promise.all(results)).join());
  },
};
