// An HTTPS server whose certificate is from the private test CA.
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';

const read = (name) => readFileSync(`${process.env.CERTIFICATES}/${name}`);
createServer({ key: read('private.key'), cert: read('private.pem') }, (req, res) => res.end('secure')).listen(process.env.PORT, process.env.HOST);
