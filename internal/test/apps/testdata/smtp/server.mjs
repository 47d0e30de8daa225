import { readFileSync } from 'node:fs';
import { text } from 'node:stream/consumers';
import { SMTPServer } from 'smtp-server';

const { CERTIFICATES, HOST, PORT } = process.env;

new SMTPServer({
  cert: readFileSync(`${CERTIFICATES}/public.pem`),
  key: readFileSync(`${CERTIFICATES}/public.key`),
  disableReverseLookup: true,
  onAuth: ({ username }, _session, done) => done(null, { user: username }),
  onData: async (stream, { secure, user }, done) => done(null, `secure=${secure} user=${user} body=${(await text(stream)).split('\r\n\r\n')[1].trim()}`),
}).on('error', console.error).listen(PORT, HOST);
