// Gives a Node.js program the User-Agent that node/internal/require.ts sets in WebAssembly.
import { fetchDefaults } from './fetch.ts';

fetchDefaults.userAgent = 'node';
