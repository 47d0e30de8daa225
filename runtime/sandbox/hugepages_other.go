//go:build !linux

package sandbox

import "github.com/tetratelabs/wazero/api"

func useHugePages(api.Function) {}
