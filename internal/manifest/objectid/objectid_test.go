package objectid

import (
	"errors"
	"strings"
	"testing"
)

// Python's hashlib computed this value from the package comment.
const hall = "85c4ac2ba6937ce9e75b0beda83fd0c92676748c020000003f8e008d388ef83e"

func TestNamedIDsNeverChange(t *testing.T) {
	if got := FromName("Room", "hall", Anywhere).String(); got != hall {
		t.Errorf("got %s, want %s", got, hall)
	}
}

func TestIDsAreValidOnlyInTheirNamespace(t *testing.T) {
	seen := map[ID]bool{}
	for j := range FedRAMP + 1 {
		for _, id := range []ID{New("Room", j).InCell("Room", 258), New("Room", j), New("Room", j), FromName("Room", "hall", j), FromName("Room", "", j)} {
			if got, err := Parse("Room", strings.ToUpper(id.String())); got != id || err != nil || id.Jurisdiction() != j || seen[id] {
				t.Errorf("%s in %q: parsed as %s, %v", id, j, got, err)
			}
			seen[id] = true
			if _, err := Parse("Room~2", id.String()); !errors.Is(err, ErrNamespace) {
				t.Errorf("%s in another namespace: %v", id, err)
			}
			for i := range id {
				changed := id
				changed[i] ^= 1
				if _, err := Parse("Room", changed.String()); err == nil {
					t.Errorf("%s is valid with byte %d changed", id, i)
				}
			}
		}
	}
}

func TestOnlyUniqueIDsNameACell(t *testing.T) {
	if id := New("Room", EU).InCell("Room", 0x0102); id.Cell() != 0x0102 || id.String()[40:48] != "01010102" {
		t.Errorf("%s has the cell %d", id, id.Cell())
	}
	named := FromName("Room", "hall", Anywhere).complete("Room", kindNamed, Anywhere, 1)
	if _, err := Parse("Room", named.String()); err == nil {
		t.Error("a name has a second valid ID")
	}
}

func FuzzParse(f *testing.F) {
	f.Add(hall)
	f.Add(hall[1:])
	f.Add(strings.Repeat("f", 64))
	f.Fuzz(func(t *testing.T, text string) {
		if id, err := Parse("Room", text); err == nil && (id.String() != strings.ToLower(text) || id.Jurisdiction() > FedRAMP) {
			t.Errorf("%q was parsed as %s", text, id)
		}
	})
}
