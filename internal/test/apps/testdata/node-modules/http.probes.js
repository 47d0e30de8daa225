import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { PassThrough } from 'node:stream';
import { buffer, json } from 'node:stream/consumers';
import { outcome, outcomes } from './outcome.js';

const responseTo = async (request) => (await once(request, 'response'))[0];
const download = async (...args) => buffer(await responseTo(http.get(...args)));

const connect = (options) => new http.Agent().createConnection(options);
const agentWith = (createConnection) => Object.assign(new http.Agent(), { createConnection });
const downloadWith = (createConnection) => ({ env }) => download(`${env.MOCK}/big?n=3`, { agent: agentWith(createConnection) });

export default {
  'an agent wraps createConnection': downloadWith((options, done) => void setTimeout(() => done(null, connect({ ...options })))),
  'the global agent refuses a connection'({ env }) {
    const original = http.globalAgent;
    http.globalAgent = agentWith((_, done) => void done(new RangeError()));
    return outcome(() => download(env.MOCK)).finally(() => (http.globalAgent = original));
  },
  async post({ env }) {
    const request = http.request(`${env.MOCK}/echo?a=%2F`, { method: 'post', auth: 'a:b', headers: { 'X-List': ['1', '2'], cookie: ['a=1', 'b=2'] } });
    request.write('é');
    const { method, url, body, headers } = await json(await responseTo(request.end(Buffer.from('!'))));
    return [method, url, body, headers.authorization, headers['x-list'], headers.cookie, headers['accept-encoding']];
  },
  async 'redirects are not followed'({ env }) {
    const response = await responseTo(http.get(`${env.MOCK}/redirect`));
    return [response.statusCode, response.statusMessage, response.headers.location];
  },
  async 'bodies stay compressed'({ env }) {
    const response = await responseTo(http.get(`${env.MOCK}/page`, { headers: { 'accept-encoding': 'gzip' } }));
    return [response.headers['content-encoding'], response.headers['set-cookie'], (await buffer(response)).toString('hex'), response.complete];
  },
  'large body': async ({ env }) => (await download(`${env.MOCK}/big?n=3000000`)).length,
  failures: ({ env }) =>
    outcomes(
      () => download(`${env.MOCK}/drop`),
      () => download(`${env.MOCK}/cut`),
      () => download(`${env.MOCK}/slow?ms=30000`, { signal: AbortSignal.timeout(20) }),
      () => download(env.MOCK, { headers: { a: 'b\r\nc: d' } }),
      () => https.get(env.MOCK),
    ),
  timeout({ env }) {
    const request = http.get(`${env.MOCK}/slow?ms=30000`, { timeout: 20 }).on('timeout', () => request.destroy(new RangeError()));
    return outcome(() => responseTo(request));
  },
};

export const unsupported = {
  'an origin that is not in outbound': [({ env }) => outcome(() => download(`http://${env.SERVICE}/`)).then((result) => Promise.reject(result)), /EACCES/],
  'TLS options': [() => https.get({ host: '127.0.0.1', agent: new https.Agent({ ca: 'PEM' }) }), /option ca of http.request is not supported/],
  'an agent with its own socket': [downloadWith(() => new PassThrough()), /createConnection opens its own socket/],
  'an agent with another destination': [downloadWith((options) => connect({ ...options, port: 0 })), /createConnection with a destination/],
  'an agent that filters addresses': [downloadWith((options) => connect(options).on('lookup', () => {})), /createConnection listens for lookup/],
  'HTTPS server': [() => https.createServer(), /gateway terminates TLS/],
};
