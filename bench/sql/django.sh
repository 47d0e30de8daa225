#!/usr/bin/env bash
# django.sh BINARY runs Django's own database tests in the Python engine, once on a replicated database with three
# replicas and once on an ordinary file, and compares the outcome of each test. It needs pip and Python's package index.
set -euo pipefail
binary=$(realpath "$1") here=$(cd "$(dirname "$0")" && pwd) work=$(mktemp -d) dev=
suites=(transactions schema db_functions) version=6.1.3
trap '[ -z "$dev" ] || { kill $dev; wait $dev; } || true; rm -rf "$work"' EXIT
export PERIGEE_HOME=$work/home
cd "$work"

python3 -m pip download --quiet --no-deps --no-binary :all: --python-version 3.14 --ignore-requires-python "django==$version" >&2
cp -r "$here/django" app
for suite in "${suites[@]}"; do
	tar -C app --strip-components 2 -xf "django-$version.tar.gz" "django-$version/tests/$suite"
done
printf 'django==%s\ntzdata==2026.6\n' $version >app/requirements.txt

"$binary" dev app --regions fra,ams,par --port 0 --listen 127.0.63.9 >dev.log 2>&1 </dev/null &
dev=$!
run() { "$binary" --context dev run django-tests "$@" </dev/null; }
until run python -c pass >/dev/null 2>&1; do
	kill -0 $dev && ((SECONDS < 900)) || { cat dev.log >&2; exit 1; }
	sleep 2
done

run suite.py /tmp/db.sqlite3 "${suites[@]}" >ordinary &
run suite.py db.sqlite3 "${suites[@]}" >replicated
wait $!
diff ordinary replicated >&2 || true
echo "sql_django_tests $(wc -l <ordinary)"
echo "sql_django_tests_passed $(grep -c ' passed$' replicated)"
# This includes the tests that Django expects to fail on SQLite.
echo "sql_django_tests_skipped $(grep -c ' skipped$' replicated)"
echo "sql_django_tests_different $(comm -3 <(sort ordinary) <(sort replicated) | awk '{ print $1 }' | sort -u | wc -l)"
