npx --yes create-vite-extra@5.0.3 app --template ssr-vue
cd app
npm install
npm run build
