// Completes the setup of a Node.js program with what the bundler knows: its main file, and the modules that it may require
// by a computed name (builder/source/computed.go).
import process from 'node:process';
import computed, { main } from 'perigee-modules:';
import { fetchDefaults } from '../../web/fetch.ts';
import { modules, setMainFile } from './commonjs.ts';

for (const [path, filename, load] of computed) {
  if (!modules.has(path)) modules.set(path, { filename, load });
}
setMainFile(main);
if (main) process.argv.push(main);
fetchDefaults.userAgent = 'node';
