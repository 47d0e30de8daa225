npx --yes @tanstack/cli@0.71.0 create app --yes --framework react --deployment cloudflare --no-git --no-intent --no-install --no-toolchain
cd app
env -u npm_config_before npm install # the generator asks for the newest versions
npm run build
