npx --yes create-qwik@1.20.1 playground app
cd app
npm install
node_modules/.bin/qwik add cloudflare-workers --skipConfirmation=true
npm run build.client
npm run build.server
