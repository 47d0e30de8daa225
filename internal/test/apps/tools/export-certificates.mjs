// A build step that writes certificates.mjs, from which an app imports the private CA and its client certificate.
import { readFileSync, writeFileSync } from 'node:fs';

const files = { ca: 'private-ca.pem', cert: 'client.pem', key: 'client.key' };
const read = (file) => JSON.stringify(readFileSync(`${process.env.CERTIFICATES}/${file}`, 'utf8'));
writeFileSync('certificates.mjs', Object.entries(files).map(([name, file]) => `export const ${name} = ${read(file)};\n`).join(''));
