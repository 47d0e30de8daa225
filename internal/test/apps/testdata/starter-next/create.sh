# The default App Router template, built by OpenNext. The overlay adds a dynamic page and a route handler, and replaces
# the layout, which would download fonts during the build.
npx --yes create-next-app@16.4.3 app --yes --js --app --no-tailwind --no-eslint --no-src-dir --use-npm --skip-install --disable-git
cp -R overlay/. app
cd app
npm install @opennextjs/cloudflare@1.20.18 wrangler@4.173.1
node_modules/.bin/opennextjs-cloudflare build
