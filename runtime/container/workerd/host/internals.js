// host.go declares this module as an extension of workerd, because a Worker's own modules cannot import the internal ones.
import nativeProcess from 'node-internal:process';

export { default as fileSystem } from 'cloudflare-internal:filesystem';

/** node:process binds getCwd when it loads, which is before tmp.js can replace these functions. */
export const workingDirectory = { get: nativeProcess.getCwd.bind(nativeProcess), set: nativeProcess.setCwd.bind(nativeProcess) };

nativeProcess.getCwd = () => workingDirectory.get();
nativeProcess.setCwd = (path) => workingDirectory.set(path);
