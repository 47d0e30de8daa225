// Serves the Worker of bench/http with Node.js.
import { createServer } from 'node:http';
import worker from './react.mjs';

createServer(async (_, response) => response.end(await worker.fetch().text())).listen(Number(process.env.PORT), process.env.HOST);
