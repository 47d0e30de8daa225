import { once } from 'node:events';
import Redis from 'ioredis';
import { createClient } from 'redis';
import { ca, cert, key } from './certificates.mjs';

// The client starts to connect while the module is evaluated.
const redis = new Redis(`rediss://:secret@${process.env.SERVICE}`, { tls: { ca, cert, key } });

const routes = {
  '/count': () => redis.incr('count'),
  '/large': async () => (await redis.multi().set('large', 'é'.repeat(300_000)).get('large').exec())[1][1].length,
  async '/node-redis'() {
    const client = await createClient({ url: `rediss://:secret@${process.env.SERVICE}`, socket: { tls: true, ca, cert, key } }).connect();
    return [await client.incr('count'), await client.quit()];
  },
  async '/subscribe'() {
    const subscriber = redis.duplicate();
    await subscriber.subscribe('news');
    return [await Promise.all([once(subscriber, 'message'), redis.publish('news', 'hello')]), await subscriber.quit()];
  },
};

export default { fetch: async (request) => Response.json(await routes[new URL(request.url).pathname]()) };
