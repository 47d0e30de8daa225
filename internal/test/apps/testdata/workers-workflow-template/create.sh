# Fills in the template. Its request goes to the mock, its minute of sleep becomes a second, and it does not fail at random.
template=node_modules/create-cloudflare/templates/hello-world-workflows/ts
rm -rf app
mkdir -p app/src
sed -e 's|"<WORKER_NAME>"|"workers-workflow-template"|' -e 's|<WORKER_NAME>|starter|' -e 's|<COMPATIBILITY_DATE>|2026-04-01|' \
  -e 's|src/index.ts|src/approvals.js|' $template/wrangler.jsonc >app/wrangler.jsonc
sed -e 's|"https://api.cloudflare.com/client/v4/ips"|event.payload.url|' -e 's|on something", "1 minute"|on something", "1 second"|' \
  -e 's|Math.random() > 0.5|false|' $template/src/index.ts >app/src/index.ts
! grep -q api.cloudflare.com app/src/index.ts || exit 1
cp approvals.js app/src
