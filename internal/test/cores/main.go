// Command cores prints the number of cores that tests may use. Unlike nproc, it works on macOS, and respects the CPU
// limit of a container.
package main

import (
	"fmt"
	"runtime"
)

func main() { fmt.Println(runtime.GOMAXPROCS(0)) }
