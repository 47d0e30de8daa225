// The program of a project that has only static files.
import { assets } from './assets.ts';
import { adapters } from './entry.ts';

adapters.router = () => (request) => assets.fetch(request);
