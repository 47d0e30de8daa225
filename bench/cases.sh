#!/usr/bin/env bash
# cases.sh NAME FOLDER… runs the fault reproduction scripts in the folders, except lib*.sh, with this checkout as
# their argument. Exit status 0 means passed, 1 means failed, and any other is inconclusive. It prints the numbers
# of failed (NAME_cases_wrong), total and inconclusive scripts. ONLY=PATTERN selects a subset.
set -u
top=$(cd "$(dirname "$0")/.." && pwd)
name=$1
shift
wrong=0 unclear=0 trials=0
for script in $(find "$@" -maxdepth 1 -name "${ONLY:-*}.sh" ! -name 'lib*.sh' | sort); do
	says=$(bash "$script" "$top" 2>&1 </dev/null)
	status=$?
	trials=$((trials + 1))
	case $status in
	0) ;;
	1) wrong=$((wrong + 1)) ;;
	*) unclear=$((unclear + 1)) ;;
	esac
	[ $status = 0 ] || printf '%s: exit %s\n%s\n' "$(basename "$script")" $status "$(tail -n 6 <<<"$says" | sed 's/^/  /')" >&2
done
printf '%s_cases_wrong %s\n%s_cases_wrong_trials %s\n%s_cases_unclear %s\n' "$name" $wrong "$name" $trials "$name" $unclear
