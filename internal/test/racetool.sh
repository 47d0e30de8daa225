#!/bin/sh
# Runs a tool of the Go toolchain for `make race`, as its -toolexec.
#
# A package that is compiled without instrumentation calls allocators that are specialized by size. Those do not tell the race
# detector about a new object, so it reports a race with the previous user of that memory. The setting is not in the
# environment of `go test`, because it would also change the guests that tests build.
GOEXPERIMENT=nosizespecializedmalloc GOCOMPILEDEBUG=gcstart=768 exec "$@"
