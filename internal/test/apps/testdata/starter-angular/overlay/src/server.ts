import { AngularAppEngine, createRequestHandler } from '@angular/ssr';

const engine = new AngularAppEngine({ allowedHosts: ['starter-angular.perigee.internal'] });

export const reqHandler = createRequestHandler(async (request) => (await engine.handle(request)) ?? new Response('Page not found.', { status: 404 }));

export default { fetch: reqHandler };
