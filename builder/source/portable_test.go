package source

import (
	"os"
	"path/filepath"
	"testing"
)

func TestBundlerListsUsedAPIsThatAreNotPortableToOtherWasmRuntimes(t *testing.T) {
	const everything = `
		import { createHash } from 'node:crypto';
		import { lookup } from 'node:dns';
		import 'perigee:js/packages/argon2.ts';
		import 'perigee:js/packages/bcrypt.ts';
		import { connect } from 'node:net';
		import { gzipSync } from 'node:zlib';
		export default () => [createHash, lookup, connect, gzipSync, crypto.DigestStream, CompressionStream, Intl.Collator, ''.normalize('NFC')];`
	for script, want := range map[string]int{everything: len(hostDependentAPIs), `export default () => new Response('hello');`: 0} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "app.js"), []byte(script), 0o600); err != nil {
			t.Fatal(err)
		}
		p, err := Bundle(dir, "app.js", Options{})
		if err != nil {
			t.Fatal(err)
		}
		if got := p.PortableLimitations(); len(got) != want {
			t.Errorf("got %q, want %d limitations for %s", got, want, script)
		}
	}
}
