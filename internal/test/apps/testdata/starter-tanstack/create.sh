npx --yes @tanstack/cli@0.71.0 create app --yes --framework react --deployment cloudflare --no-git --no-intent --no-install --no-toolchain
cd app
npm install
npm run build
