// An HTTPS server whose certificate is from the public test CA.
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';

const read = (name) => readFileSync(`${process.env.CERTIFICATES}/${name}`);
createServer({ key: read('public.key'), cert: read('public.pem') }, (req, res) => res.end('secure')).listen(process.env.PORT, process.env.HOST);
