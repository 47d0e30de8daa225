package dotenv

import (
	"bytes"
	"encoding/json"
	"maps"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/need"
)

type values = map[string]string

var accepted = map[string]values{
	"":                                       {},
	"A=1\nB = two words \n\n  # c\n\tC=":     {"A": "1", "B": "two words", "C": ""},
	"export A=1\nexport=2\nexport\tb='3'":    {"A": "1", "export": "2", "b": "3"},
	"\ufeffA=1\r\nB=\"x\r\ny\"\r\nC=3\rD=4":  {"A": "1", "B": "x\ny", "C": "3", "D": "4"},
	"A=x # c\nB= # c\nC='x # y'#c":           {"A": "x", "B": "", "C": "x # y"},
	`A="a\nb\r"` + "\n" + `B='a\nb $C ${D}'`: {"A": "a\nb\r", "B": `a\nb $C ${D}`},
	"A=`it's \"so\"`\nB=\" x \"\nC=''":       {"A": `it's "so"`, "B": " x ", "C": ""},
	`A={"k": "v"}` + "\nB=a=b==\nC=5$":       {"A": `{"k": "v"}`, "B": "a=b==", "C": "5$"},
	"A='1\n# no comment\nB=2\n'\nC=ü":        {"A": "1\n# no comment\nB=2\n", "C": "ü"},
	"A=1\nA='1'\nB=C:\\dir\\new":             {"A": "1", "B": `C:\dir\new`},
}

func parse(text string) (values, error) {
	entries, problems := Parse("f", []byte(text))
	got := values{}
	for _, e := range entries {
		got[e.Name] = e.Value
	}
	return got, problems.Err()
}

func TestParseReturnsVariablesOfValidDotenvFiles(t *testing.T) {
	for text, want := range accepted {
		if got, err := parse(text); err != nil || !maps.Equal(got, want) {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
	if got, err := parse("\xff\xfeA\x00=\x001\x00\r\x00\n\x00"); err != nil || got["A"] != "1" {
		t.Errorf("UTF-16: got %q, %v", got, err)
	}
}

func TestParseRejectsAmbiguousInputWithoutLeakingValues(t *testing.T) {
	for text, want := range map[string]string{
		"A=hunter2#x":                   "f:1:1: A: # may start a comment",
		"A=#hunter2":                    "# may start a comment",
		"B='\n\n'\nA=${hunter2}":        "f:4:1: A: the value contains $",
		`A="$hunter2"`:                  "the value contains $",
		`A="hunter2\"x"`:                `the meaning of \"`,
		`A="hunter2\\n"`:                "backslashes in double quotes",
		`A='hunter2\'`:                  "the closing ' is missing",
		"A=\"hunter2\nA=1":              `the closing " is missing`,
		"A='hunter2' x":                 "text after the closing '",
		"A=hunter2\\\n":                 "line continuation",
		"A=hunter2\u00a0":               "invisible character",
		"A=hunter2\nA=2":                "f:2:1: A: line 1 sets this name to another value",
		"A: hunter2":                    "expected NAME=VALUE",
		"hunter2-x==":                   "invalid name",
		"A=hunter2\xff":                 "not plain UTF-8",
		"A=hunter2\x00":                 "not plain UTF-8",
		strings.Repeat("#", MaxBytes+1): "larger than the limit",
	} {
		got, err := parse(text)
		if _, set := got["A"]; set || err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%.40q: got %q, %v; want an error with %q and without the value", text, got, err, want)
		}
	}
}

// TestDotenvFilesParseAsInNodeJS checks that Node's dotenv package reads the same values from every accepted file, for the
// examples above and for random files.
func TestDotenvFilesParseAsInNodeJS(t *testing.T) {
	need.Long(t)
	node, npm, dir := need.Tool(t, "node"), need.Tool(t, "npm"), t.TempDir()
	if out, err := exec.Command(npm, "install", "--prefix", dir, "--prefer-offline", "--ignore-scripts", "--no-audit", "dotenv@18.0.10").CombinedOutput(); err != nil {
		t.Skipf("needs the npm package dotenv: %v\n%s", err, out)
	}
	var files []string
	for text := range accepted {
		files = append(files, text)
	}
	random := rand.New(rand.NewPCG(1, 2))
	parts := []string{"\nA=", "\nexport B = ", "\r\nC=", "\nD='", "\nE=\"", "'", "\"", "`", "\n", " ", "\t", "#", " #", "x", "n", `\`, `\n`, "$", "=", ":", "é", "\u00a0", "\v"}
	for len(files) < 5000 {
		text := parts[random.IntN(5)]
		for range random.IntN(12) {
			text += parts[random.IntN(len(parts))]
		}
		if _, err := parse(text); err == nil {
			files = append(files, text)
		}
	}
	input, _ := json.Marshal(files)
	c := exec.Command(node, "-e", `const { parse } = require(process.argv[1]); console.log(JSON.stringify(JSON.parse(fs.readFileSync(0)).map(text => parse(text))))`, filepath.Join(dir, "node_modules", "dotenv"))
	c.Stdin = bytes.NewReader(input)
	out, err := c.Output()
	var want []values
	if err != nil || json.Unmarshal(out, &want) != nil || len(want) != len(files) {
		t.Fatalf("node: %v\n%.200s", err, out)
	}
	for i, text := range files {
		if got, _ := parse(text); !maps.Equal(got, want[i]) {
			t.Fatalf("%q: got %q, and dotenv has %q", text, got, want[i])
		}
	}
}

func FuzzParse(f *testing.F) {
	for text := range accepted {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		entries, _ := Parse("f", text)
		for _, e := range entries {
			if !namePattern.MatchString(e.Name) || strings.Contains(e.Value, "\x00") || e.Line < 1 {
				t.Errorf("invalid entry %+v", e)
			}
		}
	})
}
