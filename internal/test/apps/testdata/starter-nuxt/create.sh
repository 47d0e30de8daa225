# create-nuxt downloads its template from GitHub, so the overlay holds an equivalent minimal project with a page that
# fetches from a server route.
cp -R overlay app
cd app
echo '{"private": true, "type": "module"}' >package.json
npm install nuxt@4.7.1 vue vue-router
node_modules/.bin/nuxt build
