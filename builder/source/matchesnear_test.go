package source

import "testing"

func FuzzSearchNearWordsFindsWhatThePatternFinds(f *testing.F) {
	for _, text := range []string{
		"", "a\n\"BEGIN\"\nb", "x = `\n\n  begin immediate`", "a.begin()", "a\nbeginning", "'savepoint a'", "`pragma\n\n  foreign_keys`\nb",
		"`pragma\n\n`\nb", "Create\n \n\tTEMP table\n", "create\nx\ntemp", "select Last_Insert_Rowid()", "total_changes()", "exchanges()",
		"typeof perigeeDeno.openKv\n", "typeof perigeeDeno.openKv()", "a\nif (\"openKv\" in Deno)", "perigeeDeno?.openKv && a",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, c := range text {
			if c > 0x7f {
				t.Skip("esbuild escapes other characters")
			}
		}

		if want := connectionStatePattern.MatchString(text); hasConnectionState([]byte(text)) != want {
			t.Errorf("connection state in %q: want %v", text, want)
		}
		if want := denoKVTestPattern.MatchString(text); matchesNear([]byte(text), denoKVTestPattern, "openkv") != want {
			t.Errorf("test for Deno KV in %q: want %v", text, want)
		}
	})
}
