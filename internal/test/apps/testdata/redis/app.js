import { once } from 'node:events';
import Redis from 'ioredis';
import { ca, cert, key } from './certificates.mjs';

// The client starts to connect while the module is evaluated.
const redis = new Redis(`rediss://:secret@${process.env.SERVICE}`, { tls: { ca, cert, key } });

const routes = {
  '/count': () => redis.incr('count'),
  '/large': async () => (await redis.multi().set('large', 'é'.repeat(300_000)).get('large').exec())[1][1].length,
  async '/subscribe'() {
    const subscriber = redis.duplicate();
    await subscriber.subscribe('news');
    return [await Promise.all([once(subscriber, 'message'), redis.publish('news', 'hello')]), await subscriber.quit()];
  },
};

export default { fetch: async (request) => Response.json(await routes[new URL(request.url).pathname]()) };
