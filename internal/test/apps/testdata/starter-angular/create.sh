# The overlay and the settings below are the changes that Cloudflare's generator makes to a new Angular project.
npx --yes @angular/cli@22.3.0 new app --ssr --defaults --skip-git --skip-install --skip-tests
cp -R overlay/. app
cd app
npm install
node_modules/.bin/ng config projects.app.architect.build.options.outputPath dist
node_modules/.bin/ng config projects.app.architect.build.options.ssr.platform neutral
sed -i.orig s/RenderMode.Prerender/RenderMode.Server/ src/app/app.routes.server.ts
node_modules/.bin/ng build
