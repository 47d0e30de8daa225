// Package clockoffset gives a program a wrong wall clock, for tests.
package clockoffset

import (
	"bytes"
	"debug/elf"
	"debug/gosym"
	"encoding/binary"
	"errors"
	"os"
)

// Copy copies a Go program for linux/amd64, and shifts the wall clock that time.Now returns in the copy.
// Go reads the clock without libc, and time namespaces do not cover the wall clock. So this patches the constant with
// which time.Now converts from Unix time, and the released binary needs no hook for tests.
func Copy(from, to string, seconds int) error {
	const secondsFrom1885To1970 int64 = 2682288000
	program, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	file, err := elf.NewFile(bytes.NewReader(program))
	if err != nil {
		return err
	}
	text := file.Section(".text")
	lines, err := file.Section(".gopclntab").Data()
	if err != nil {
		return err
	}
	table, err := gosym.NewTable(nil, gosym.NewLineTable(lines, text.Addr))
	if err != nil {
		return err
	}
	now := table.LookupFunc("time.Now")
	code := program[now.Entry-text.Addr+text.Offset:][:now.End-now.Entry]
	constant := binary.LittleEndian.AppendUint32(nil, uint32(secondsFrom1885To1970))
	if bytes.Count(code, constant) != 1 {
		return errors.New("cannot offset the clock: this Go release compiles time.Now differently")
	}
	binary.LittleEndian.PutUint32(code[bytes.Index(code, constant):], uint32(secondsFrom1885To1970+int64(seconds)))
	return os.WriteFile(to, program, 0o755)
}
