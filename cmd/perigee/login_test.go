package main

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// An email program may wrap a token's line. readToken must not read beyond the token.
func TestReadTokenAcceptsWrappedLines(t *testing.T) {
	token, err := identity.NewToken(record.TokenDeploy, perigee.Digest{1}, "fra-1", []string{"127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	line := token.SecretString()
	for _, in := range []string{line, line + "\nhello\n", line[:70] + "\r\n" + line[70:] + "\r\n"} {
		if got, err := readToken(strings.NewReader(in)); err != nil || got.SecretString() != line {
			t.Errorf("%q: %v", in, err)
		}
	}
	if _, err := readToken(strings.NewReader(line[:70] + "\n")); err == nil {
		t.Error("half a token is read")
	}
}
