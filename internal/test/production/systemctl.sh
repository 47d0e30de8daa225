#!/bin/sh
# Stands in for systemctl in the namespaces of run.sh and guides.sh, and runs the commands of the units.
set -eu

node() { exec setpriv --reuid perigee --regid perigee --clear-groups perigee --config /etc/perigee/node.toml node "$1"; }

case $* in
'cat perigee'*) ;;
'enable --now perigee'*)
	ln -sT "$work/engines" /var/lib/perigee/code
	chown -R perigee: /var/lib/perigee
	(node run) >"$work/node.log" 2>&1 &
	;;
'reload perigee') node upgrade ;;
'kill perigee') kill -KILL "$(ss -Hlntp 'sport = 8080' | grep -oP 'pid=\K\d+' | sort -n | tail -n 1)" ;;
'disable --now perigee') ss -Hlntp 'sport = 7443' | grep -oP 'pid=\K\d+' | xargs -r kill ;;
'enable --now wg-quick@wg0') wg-quick up wg0 >"$work/wireguard.log" 2>&1 ;;
'enable nftables') ;;
'reload nginx') nginx -s reload ;;
'reload caddy') caddy reload --config /etc/caddy/Caddyfile ;;
*) echo "unexpected command: systemctl $*" >&2; exit 1 ;;
esac
