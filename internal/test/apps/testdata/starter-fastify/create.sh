# `eject` writes server.js, which starts the app without the fastify command.
npx --yes fastify-cli@8.0.2 generate app
cd app
npm install
node_modules/.bin/fastify eject
