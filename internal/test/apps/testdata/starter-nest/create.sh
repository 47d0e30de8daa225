npx --yes @nestjs/cli@12.0.15 new app --no-observe --skip-git --skip-install --package-manager npm
cd app
npm install
npm run build
