#!/bin/bash
# build-release.sh COMMIT builds a released version, unless it is cached, and prints the path of the binary.
. "$(dirname "$0")/lib.sh"
release_program "$1" "$HERE/../../.."
