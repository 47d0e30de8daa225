// The bundler replaces a free variable that has the name of one of these exports with the export.
export { Buffer } from 'node:buffer';
export { URLPattern } from 'node:urlpattern';
