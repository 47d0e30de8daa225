#!/bin/bash
# formats-kept.sh [CHECKOUT] stops the cluster of filled-cluster.sh, starts it with CHECKOUT/bin/perigee, and restores the old
# release's backups. RELEASE selects a release from 0.7. Exit status: 0 compatible, 1 incompatible, 2 the check could not run.
. "$(dirname "$0")/filled-cluster.sh"

step "the old release completes both kinds of backup"
await_backup
backup() { rm -f old.backup; query ams '(.missing // []) + (.stateless // [])' backup old.backup; }
becomes "[]" backup; cp expected backed-up
sleep 1; EARLIER=$(date -u +%FT%TZ); sleep 1 # the time has whole seconds

step "all nodes are stopped during writes, and start with the new binary: everything is kept, and status names the functions"
writing_everywhere upgrade upgrade_all
check_on ams b; check_on fra c
becomes true query ams 'any(.problems[]; .message | contains("shop") and contains("compatibility"))' status
cli ams secret set broken KEY --dir broken <<< value > out 2>&1 || fail "secret set: $(cat out)"
expect "$INCIDENT" incidents ended
if has_level_11; then deploy_with_bucket reused new; check_reuse reused; fi

step "the old release can no longer take over a node"
refused "too old for the cluster" cli lon node upgrade "$old"

step "the new release deploys each project again"
accept_defaults "${FUNCTIONS[@]}"; deploy_all
check_on lon d

step "a function is restored from each of the old release's backups"
for source in old.backup "s3:vault --at $EARLIER"; do
	retry cli ams restore $source --function shop --yes
	cp backed-up expected; expect "" lost ams
	expect "$DUE" call ams shop '/due?key=lobby'
done

step "the old release's file restores the cluster"
for node in "${NODES[@]}"; do end "$WORK/$node" KILL 2> /dev/null; done
mkdir upgraded; mv "${NODES[@]}" upgraded/
"$NEW" restore old.backup --region ams --key operator.key --dir ams $(flags ams) > out 2>&1 || fail "restore: $(tail -1 out)"
configure ams; run_node ams "$NEW"; join_others "$NEW"
cli ams secret set club PASSWORD --dir club <<< "$PASSWORD" > out 2>&1 || fail "secret set: $(cat out)"
expect "" lost ams
becomes a as_member ams /done
if has_level_11; then expect a call ams spin /list; fi
finish
