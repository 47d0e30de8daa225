# create-astro downloads its template from GitHub, so the overlay holds a minimal project. `astro add` configures it.
cp -R overlay app
cd app
echo '{"name": "starter-astro", "private": true, "type": "module"}' >package.json
npm install astro@7.5.1
env -u npm_config_before node_modules/.bin/astro add cloudflare --yes # it asks for the newest versions
node_modules/.bin/astro build
